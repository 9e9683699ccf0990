//! Network coordinates: points whose distance estimates the round-trip time between two nodes.
//!
//! The model is that of Dabek et al., "Vivaldi" (SIGCOMM 2004), section 5.4: a point in a Euclidean space
//! represents the core of the network, and a height above the space represents the access link of the host.
//! As in Serf, the space has eight dimensions, and an adjustment term absorbs what a Euclidean space cannot
//! represent. This module defines the value and its distance function; the protocol core updates coordinates.

use super::{Member, NodeKey};
use std::time::Duration;

/// Number of dimensions of the space.
pub const COORDINATE_DIMENSIONS: usize = 8;

/// The position of a node in the network. All values are finite and within bounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Coordinate {
    vec: [f64; COORDINATE_DIMENSIONS],
    error: f64,
    adjustment: f64,
    height: f64,
}

/// Sound because no value is ever NaN.
impl Eq for Coordinate {}

impl Coordinate {
    /// The error of an unmeasured coordinate; also the maximum.
    pub(crate) const ERROR_MAX: f64 = 1.5;
    /// The minimum height, in seconds: every host has some access link.
    pub(crate) const HEIGHT_MIN_S: f64 = 1e-5;
    /// The maximum absolute value of a component, a height or an adjustment, in seconds.
    pub(crate) const SECONDS_MAX: f64 = 10.0;

    /// The coordinate with which every node starts.
    pub const ORIGIN: Self = Self {
        vec: [0.0; COORDINATE_DIMENSIONS],
        error: Self::ERROR_MAX,
        adjustment: 0.0,
        height: Self::HEIGHT_MIN_S,
    };

    /// Creates a coordinate. All values are in seconds, except `error`, which is a fraction. Returns `None`
    /// if a value is not finite or out of bounds. An `error` out of range and a `height` below the minimum
    /// are clamped instead.
    pub fn new(vec: [f64; COORDINATE_DIMENSIONS], error: f64, adjustment: f64, height: f64) -> Option<Self> {
        let fits = |v: f64| v.abs() <= Self::SECONDS_MAX;
        let sound = vec.iter().all(|v| fits(*v)) && fits(adjustment) && fits(height) && error.is_finite();
        sound.then(|| Self {
            vec,
            error: error.clamp(0.0, Self::ERROR_MAX),
            adjustment,
            height: height.max(Self::HEIGHT_MIN_S),
        })
    }

    /// The point in the space, in seconds.
    pub const fn vec(&self) -> &[f64; COORDINATE_DIMENSIONS] {
        &self.vec
    }

    /// Expected relative error of estimates; 1.5 for a node that has measured nothing.
    pub const fn error(&self) -> f64 {
        self.error
    }

    /// Correction added to every estimate, in seconds; may be negative.
    pub const fn adjustment(&self) -> f64 {
        self.adjustment
    }

    /// Height above the space, in seconds.
    pub const fn height(&self) -> f64 {
        self.height
    }

    /// Whether the node has measured a round trip. The first measurement moves it away from the origin.
    pub fn is_known(&self) -> bool {
        self.vec != Self::ORIGIN.vec
    }

    /// Distance in the space plus both heights, in seconds, without the adjustments.
    pub(crate) fn raw_distance_s(&self, other: &Self) -> f64 {
        let squares = self.vec.iter().zip(&other.vec).map(|(a, b)| (a - b) * (a - b));
        squares.sum::<f64>().sqrt() + self.height + other.height
    }

    /// The estimated round-trip time in seconds. It is symmetric.
    pub fn distance_s(&self, other: &Self) -> f64 {
        let raw = self.raw_distance_s(other);
        let adjusted = raw + (self.adjustment + other.adjustment);
        // Adjustments are averages over many peers. For a near peer their sum can exceed the distance.
        if adjusted > 0.0 { adjusted } else { raw }
    }

    /// The estimated round-trip time. It is symmetric.
    pub(crate) fn rtt_to(&self, other: &Self) -> Duration {
        Duration::from_secs_f64(self.distance_s(other))
    }
}

/// A round-trip time and its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rtt {
    /// Measured by this agent's own probes, smoothed.
    Measured(Duration),
    /// Computed from the coordinates of both nodes.
    Estimated(Duration),
}

impl Rtt {
    /// The round-trip time between `a` and `b`, as known to the agent of node `own`. It is measured if `own`
    /// is one of the two and has probed the other, and estimated otherwise. Returns `None` if neither is
    /// possible.
    pub fn between(own: NodeKey, a: &Member, b: &Member) -> Option<Self> {
        if a.key == b.key {
            return Some(Self::Measured(Duration::ZERO));
        }
        let measured = match own {
            own if own == a.key => b.rtt,
            own if own == b.key => a.rtt,
            _ => None,
        };
        let estimate = || Some(a.coordinate?.rtt_to(&b.coordinate?));
        measured.map(Self::Measured).or_else(|| estimate().map(Self::Estimated))
    }

    /// The time, whatever its source.
    pub const fn time(self) -> Duration {
        match self {
            Self::Measured(time) | Self::Estimated(time) => time,
        }
    }

    /// `measured` or `estimated`.
    pub const fn source(self) -> &'static str {
        match self {
            Self::Measured(_) => "measured",
            Self::Estimated(_) => "estimated",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn coordinates() -> impl Strategy<Value = Coordinate> {
        let seconds = -10.0..10.0;
        (prop::array::uniform8(seconds.clone()), 0.0..1.5, seconds, 0.0..10.0)
            .prop_map(|(vec, e, a, h)| Coordinate::new(vec, e, a, h).expect("within bounds"))
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn distance_is_symmetric_and_positive(a in coordinates(), b in coordinates()) {
            prop_assert_eq!(a.rtt_to(&b), b.rtt_to(&a));
            prop_assert!(a.rtt_to(&b) >= Duration::from_secs_f64(f64::MIN_POSITIVE));
        }
    }

    #[test]
    fn rejects_coordinates_out_of_bounds() {
        for bad in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, 1e300, -10.1] {
            let mut vec = [0.0; COORDINATE_DIMENSIONS];
            assert!(Coordinate::new(vec, 0.1, bad, 0.1).is_none(), "adjustment {bad}");
            assert!(Coordinate::new(vec, 0.1, 0.0, bad).is_none(), "height {bad}");
            vec[7] = bad;
            assert!(Coordinate::new(vec, 0.1, 0.0, 0.1).is_none(), "component {bad}");
        }
        assert!(Coordinate::new([0.0; 8], f64::NAN, 0.0, 0.1).is_none());
        assert!(!Coordinate::ORIGIN.is_known());
    }

    #[test]
    fn adjustments_never_make_a_distance_negative() {
        let at = |adjustment| Coordinate::new([0.0; 8], 0.1, adjustment, 0.001).expect("within bounds");
        assert_eq!(at(-1.0).distance_s(&at(0.0)), 0.002);
        assert_eq!(at(0.5).distance_s(&at(0.0)), 0.502);
    }
}
