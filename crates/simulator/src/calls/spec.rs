//! The parameters of callers and of the programs that they call.

use crate::HostId;
use std::time::Duration;

/// Requests to a service from programs on some hosts.
#[derive(Debug, Clone, PartialEq)]
pub struct Caller {
    /// The service.
    pub service: String,
    /// The hosts. Each request comes from a random one, unless that is frozen or has no power. At least one.
    pub hosts: Vec<HostId>,
    /// Requests a second from all hosts together, more than zero.
    pub per_s: f64,
    /// When the requests begin.
    pub from: Duration,
    /// How long they last.
    pub lasts: Duration,
    /// How long a program waits for an answer.
    pub timeout: Duration,
    /// How often it tries a failed request again.
    pub retries: u32,
    /// Mean time between a failure and the next try.
    pub retry_after: Duration,
    /// How long a program uses the last answer of its host's agent while the agent does not run.
    pub remembers: Duration,
}

/// What the programs behind the instances of a service can do. A service without this serves any number of
/// requests.
#[derive(Debug, Clone, PartialEq)]
pub struct Service {
    /// The service.
    pub name: String,
    /// Requests a second that each instance serves; `None` for any number.
    pub capacity: Option<f64>,
    /// Requests that wait at an instance before it refuses further ones.
    pub queue: f64,
    /// An instance serves a tenth of its capacity when it starts, and all of it after this time.
    pub warm_up: Duration,
    /// How often programs report their state to a TTL check of their instance; `None` for never.
    pub heartbeat: Option<Duration>,
    /// The instances are caches.
    pub cache: Option<Cache>,
}

impl Service {
    /// A service whose instances serve any number of requests.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            capacity: None,
            queue: 1.0,
            warm_up: Duration::ZERO,
            heartbeat: None,
            cache: None,
        }
    }
}

/// What is special about instances that are caches: each holds a part of the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cache {
    /// Number of different keys.
    pub keys: u32,
    /// Number of instances that hold keys. Further ones are spare, and replace those that vanish. `None`: as
    /// many as are known at the first request.
    pub members: Option<usize>,
    /// The service that answers what the caches lack.
    pub behind: String,
}
