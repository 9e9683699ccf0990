//! Decides whether lookups may return the instances of a member whose agent does not answer.
//!
//! A crashed agent rarely takes its services with it, but a dead host does. SWIM cannot tell the two apart. So about three other
//! members, the *deputies*, connect to the member's service ports every 10 s, and publish what they find. A report that a port is
//! open is a *vouch*. Every agent derives the state of each port from these reports.
//!
//! # An outage, second by second
//!
//! `db` runs on port 5432 of one host, and has a standby elsewhere. The profile is `lan`.
//!
//! | second | what happens | port | lookups return |
//! |---:|---|---|---|
//! | 0 | The host's agent crashes. | | the primary |
//! | 1 | A probe fails. Deputies connect and shut down their sending side. The server closes its side too, which is a *sign of life*. | open | the primary |
//! | 4 | The member is marked as failed, but the vouches keep its instance in use. | open | the primary |
//! | 15 | The server freezes. | open | the primary |
//! | 21 | The next check connects, because the kernel still accepts connections. | open | the primary |
//! | 22 | There has been no sign of life for 1 s. | mute | the primary |
//! | 28 | There has been none for 7 s. | hung | the standby |
//! | 35 | The server is restarted. It resets the waiting connections, and responds to the next check. | open | the primary |
//! | 45 | The host loses power. | open | the primary |
//! | 51 | The next check makes two attempts of 1.25 s each, and gets no connection. | open | the primary |
//! | 53.5 | The deputies report the port as closed, and have 2 s to contradict each other. | open | the primary |
//! | 55.5 | Nobody has done so. | closed | the standby |
//!
//! Had the host lost power at second 0, the first check would have found the port abandoned. Lookups would have avoided the host
//! from second 1 if the service had other primaries, and returned the standby from second 4, when the member is marked as failed.
//!
//! # States of a port
//!
//! [`port::PortState::next`] has the transitions. The last column applies once the member is marked as failed. Until then, its
//! instances keep their health, and merely rank last if no server on the host responds. An instance that its own agent has
//! drained or found critical is never returned.
//!
//! | state | meaning | its instances |
//! |---|---|---|
//! | open | A deputy vouches for it. | are returned, with the agent's last check results |
//! | mute | It accepts connections, but has given no sign of life for 1 s. | rank last within their priority, so no standby takes over |
//! | hung | The same for 7 s. | are last resorts, so a standby takes over |
//! | closed | It refuses connections or times out, on a reached host. | are excluded until the port reopens |
//! | abandoned | The same on a host that is not reached. | are excluded until the agent returns, or another port makes the host reached |
//! | unverified | Nobody has checked it. Instances without a port, or with an address other than their host's, stay like this. | are critical, but see below |
//!
//! A *last resort* is returned only if its service has no passing instance. The view withdraws at most half of a service's
//! instances as unverified (`withdraw_max`), and keeps the others as last resorts for five minutes. So they are returned only if
//! no instance on a working agent is left.
//!
//! # States of a host
//!
//! An open port proves little if another machine may have taken the address. [`host::CheckedHost::handle`] has the transitions.
//!
//! | state | meaning | a closed port |
//! |---|---|---|
//! | unreached | No server has given a sign of life since the agent's last answer. | is not checked again |
//! | reached | One has, so the host has outlived its agent. | is checked every 10 s, and can reopen |
//! | lost | The host was silent for 60 s, or was silent and then refused the port, as a booting machine does. | is not checked again |
//!
//! So a host that is cut off for 30 s gets its traffic back within a second of the repair. After 90 s it is lost, and its
//! instances stay excluded until its agent returns.
//!
//! # How it ends
//!
//! - When the agent answers again, all reports are void. Lookups first wait for what it [wrote meanwhile](returns).
//! - After `verify_max`, ten minutes by default, checks stop and the instances are critical.
//! - A member that has left, or whose address another member has taken, is not checked.
//! - During an announced restart, the instances stay in use for the grace period of 30 s, whatever their ports do. Deputies
//!   only [watch](restart_watch) whether the whole host goes off. If the agent is not back 2 s before the grace ends, checks
//!   begin as after a crash.
//!
//! # Files
//!
//! Each file uses only the ones above it.
//!
//! | file | job |
//! |---|---|
//! | [`evidence`], [`returns`] | what is known about the member's agent |
//! | [`queue`], [`targets`] | which connections are made, and how fast |
//! | [`server`], [`host`], [`port`] | the states of a server behind an open port, of a host, and of a port |
//! | [`reports`] | the other deputies' reports, and their order |
//! | [`session`], [`restart_watch`], [`power_check`] | this agent's own connections |
//! | [`deputy`] | whether this agent makes those, and what it publishes |
//! | [`port_checks`] | all of that for every member, and the result for lookups |

mod deputy;
mod evidence;
mod host;
mod port;
mod port_checks;
mod power_check;
mod queue;
mod reports;
mod restart_watch;
mod returns;
mod server;
mod session;
mod targets;
#[cfg(test)]
mod tests;

pub(super) use deputy::{Candidacy, CheckedMember, OwnerStatus, Precedence};
pub(crate) use evidence::Availability;
pub(super) use evidence::{MemberEvidence, RestartGrace};
pub(super) use port_checks::{HostVerdict, PortChecks};
pub use queue::PortCheck;
pub(super) use returns::{ReturnFacts, ReturnStep, Returns};
pub(super) use session::SessionPurpose;
