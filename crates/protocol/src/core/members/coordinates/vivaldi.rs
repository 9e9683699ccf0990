//! One node's own network coordinate. Each measurement moves it, until distances match round-trip times.
//!
//! Dabek et al., "Vivaldi: A Decentralized Network Coordinate System" (SIGCOMM 2004), figure 3, with two
//! refinements of Serf and Consul. An adjustment averages the error that the coordinate space cannot
//! represent. Gravity keeps the cluster as a whole from drifting away.

use crate::model::{COORDINATE_DIMENSIONS, Coordinate};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::time::Duration;

/// How much one measurement can move the error (the paper's c_e).
const ERROR_GAIN: f64 = 0.25;
/// How much one measurement can move the coordinate (the paper's c_c).
const COORDINATE_GAIN: f64 = 0.25;
/// Measurements that the adjustment averages over.
const ADJUSTMENT_WINDOW: usize = 20;
/// Distance from the origin, in seconds, at which gravity pulls by one second. Gravity is weak, and only
/// noticeable far from the origin.
const GRAVITY_RHO_S: f64 = 150.0;
/// Points that are closer than this, in seconds, count as the same, and shorter round-trip times are raised
/// to it.
const ZERO_S: f64 = 1e-6;
/// Longer round-trip times are refused, because a coordinate could not represent them.
const RTT_MAX: Duration = Duration::from_secs(10);

type Vector = [f64; COORDINATE_DIMENSIONS];

/// The round-trip time is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InvalidRtt;

pub(super) struct Vivaldi {
    at: Coordinate,
    /// The last differences between measured and estimated times. A new one replaces the oldest.
    residues: [f64; ADJUSTMENT_WINDOW],
    next_residue: usize,
    rng: SmallRng,
    pub(super) updates: u64,
    /// Times that the values diverged and the coordinate was reset.
    pub(super) resets: u64,
}

impl Vivaldi {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            at: Coordinate::ORIGIN,
            residues: [0.0; ADJUSTMENT_WINDOW],
            next_residue: 0,
            rng: SmallRng::seed_from_u64(seed),
            updates: 0,
            resets: 0,
        }
    }

    pub(super) const fn coordinate(&self) -> &Coordinate {
        &self.at
    }

    /// Updates the coordinate: a round trip to a node at `other` took `rtt`.
    pub(super) fn observe(&mut self, other: &Coordinate, rtt: Duration) -> Result<(), InvalidRtt> {
        if rtt > RTT_MAX {
            return Err(InvalidRtt);
        }
        let rtt_s = rtt.as_secs_f64().max(ZERO_S);
        let moved = self.moved(other, rtt_s).and_then(|at| self.adjusted(&at, other, rtt_s));
        match moved.and_then(|at| self.pulled_back(&at)) {
            Some(at) => {
                self.at = at;
                self.updates += 1;
            }
            None => self.reset(),
        }
        Ok(())
    }

    fn reset(&mut self) {
        self.at = Coordinate::ORIGIN;
        self.residues = [0.0; ADJUSTMENT_WINDOW];
        self.resets += 1;
    }

    /// The update of the paper: the node with the larger error moves more.
    fn moved(&mut self, other: &Coordinate, rtt_s: f64) -> Option<Coordinate> {
        let distance = self.at.distance_s(other);
        let off_by = (distance - rtt_s).abs() / rtt_s;
        let weight = self.at.error() / (self.at.error() + other.error()).max(ZERO_S);
        let gain = ERROR_GAIN * weight;
        let error = off_by * gain + self.at.error() * (1.0 - gain);
        let force = COORDINATE_GAIN * weight * (rtt_s - distance);
        let at = self.at;
        let pushed = self.pushed(&at, other, force)?;
        Coordinate::new(*pushed.vec(), error, pushed.adjustment(), pushed.height())
    }

    /// Moves `at` by `force` seconds away from `from`. The heights change with it, because they are part of
    /// the distance.
    fn pushed(&mut self, at: &Coordinate, from: &Coordinate, force: f64) -> Option<Coordinate> {
        let mut direction: Vector = *at.vec();
        for (d, f) in direction.iter_mut().zip(from.vec()) {
            *d -= f;
        }
        let apart = length(&direction);
        let mut height = at.height();
        if apart > ZERO_S {
            height += (at.height() + from.height()) * force / apart;
            direction = direction.map(|d| d / apart);
        } else {
            direction = self.any_direction();
        }
        let mut vec = *at.vec();
        for (v, d) in vec.iter_mut().zip(direction) {
            *v += d * force;
        }
        Coordinate::new(vec, at.error(), at.adjustment(), height.max(Coordinate::HEIGHT_MIN_S))
    }

    /// A random direction, to separate nodes that start at the same point.
    fn any_direction(&mut self) -> Vector {
        loop {
            let vector: Vector = std::array::from_fn(|_| self.rng.random::<f64>() - 0.5);
            let length = length(&vector);
            if length > 0.1 {
                return vector.map(|v| v / length);
            }
        }
    }

    /// Sets the adjustment to half of the mean residue. The other node adds its own half.
    fn adjusted(&mut self, at: &Coordinate, other: &Coordinate, rtt_s: f64) -> Option<Coordinate> {
        self.residues[self.next_residue] = rtt_s - at.raw_distance_s(other);
        self.next_residue = (self.next_residue + 1) % ADJUSTMENT_WINDOW;
        let adjustment = self.residues.iter().sum::<f64>() / (2 * ADJUSTMENT_WINDOW) as f64;
        Coordinate::new(*at.vec(), at.error(), adjustment, at.height())
    }

    fn pulled_back(&mut self, at: &Coordinate) -> Option<Coordinate> {
        let away = at.distance_s(&Coordinate::ORIGIN) / GRAVITY_RHO_S;
        self.pushed(at, &Coordinate::ORIGIN, -away * away)
    }
}

fn length(vector: &Vector) -> f64 {
    vector.iter().map(|v| v * v).sum::<f64>().sqrt()
}
