//! Judges that a restart is invisible: with its gossip cut, an agent answers as it did before, minus what has expired.

use super::DayRule;
use crate::sim::HostId;
use crate::virtual_time::callers::health_path;
use crate::virtual_time::day::Day;
use crate::virtual_time::host::DayHost;
use crate::virtual_time::machine::{host_at, machine, site};
use crate::virtual_time::plan::{OutageKind, OutageTiming, Workload};
use crate::virtual_time::requests::{Addresses, dig, get, get_json};
use crate::virtual_time::timeline::{excuse, exercise, fail, now, require};
use serde_json::Value;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// A kill may lose the changes of this time.
const SAVED_AFTER: Duration = Duration::from_millis(50);
/// An agent notices within this time that its disk works again or that its clock has stepped.
const STAMPED_AFTER: Duration = Duration::from_secs(6);

/// The instances of other hosts in an agent's answers.
#[derive(Default)]
struct RemoteInstances {
    /// Those without a critical check.
    usable: Addresses,
    /// Those that `?passing` returns, and DNS too.
    returned: Addresses,
    age: Duration,
}

/// `None` unless all answers are complete.
async fn ask(host: HostId) -> Option<RemoteInstances> {
    let mut found = RemoteInstances::default();
    for workload in Workload::ALL {
        let all = get(host, &format!("/v1/health/service/{}?ranked", workload.name())).await?;
        let state = all.header("x-shoal-catalog");
        // The caller notices if the saved catalog should have had this service.
        if all.status == 500 && state == Some("restored") {
            continue;
        }
        if all.status != 200 || state.is_some_and(|state| state != "restored") {
            return None;
        }
        found.age = Duration::from_millis(all.header("x-consul-lastcontact")?.parse().ok()?);
        for row in all.json().as_array()? {
            if row["Checks"].as_array()?.iter().all(|check| check["Status"] != "critical") {
                let ip = row["Node"]["Address"].as_str()?.parse().ok()?;
                found.usable.insert(SocketAddr::new(ip, row["Service"]["Port"].as_u64()? as u16));
            }
        }
        let passing = get(host, &health_path(workload)).await?.instances().ok()?;
        let resolved = dig(host, &format!("{}.service.consul", workload.name())).await?.ok()?;
        found.returned.extend(passing.iter().filter(|addr| resolved.contains(addr)));
    }
    for addresses in [&mut found.usable, &mut found.returned] {
        addresses.retain(|addr| host_at(addr.ip()) != Some(host));
    }
    Some(found)
}

/// Ends an agent whose gossip has been cut for a while, starts it after `downtime`, and compares its answers.
pub(in crate::virtual_time) async fn restart_and_compare(
    day: &Rc<Day>,
    host: &DayHost,
    kind: OutageKind,
    (cut_for, downtime): (Duration, Duration),
) {
    let id = host.id;
    // No other outage may come between the two sides of the comparison.
    let mut agent = host.reserve().await;
    let earlier = ask(id).await;
    sleep(SAVED_AFTER).await;
    let before = ask(id).await;
    let members = get_json(id, "/v1/shoal/members").await.unwrap_or_default();
    let stopped_at = now();
    host.restart(day, &mut agent, kind, OutageTiming::AtOnce, downtime).await;
    let after = ask(id).await;
    let (Some(earlier), Some(before), false) = (earlier, before, members[1].is_null()) else {
        return excuse(DayRule::RestartOmission);
    };
    // What an agent could not write, it could not remove either.
    let could_write = host.writable_from.get() + STAMPED_AFTER < stopped_at;
    let could_save = host.sound_from.get().max(host.stepped_at.get()) + STAMPED_AFTER < stopped_at;
    let must_forget = kind == OutageKind::PowerCut || (kind == OutageKind::Leave && could_write);
    if must_forget {
        let usable = after.unwrap_or_default().usable;
        return require(
            id,
            DayRule::ObsoleteCatalog,
            usable.is_empty(),
            format_args!("after {kind:?} the agent still has {usable:?}"),
        );
    }
    if could_save {
        require(id, DayRule::RestartAvailability, after.is_some(), "lookups fail");
    }
    let (Some(after), true) = (after, could_write) else { return excuse(DayRule::RestartOmission) };
    exercise(DayRule::RestartResurrection);
    if let Some(addr) = after.usable.difference(&(&earlier.usable | &before.usable)).next() {
        fail(id, DayRule::RestartResurrection, format!("{addr} has come back"));
    }
    if !could_save {
        return excuse(DayRule::RestartOmission);
    }
    exercise(DayRule::RestartAge);
    if after.age < cut_for.min(before.age) + downtime
        || after.age > before.age + (now() - stopped_at) + STAMPED_AFTER
    {
        fail(
            id,
            DayRule::RestartAge,
            format!("the age is {:?}, and was {:?} at {stopped_at:?}", after.age, before.age),
        );
    }
    let mut has_verified = false;
    for addr in &(&earlier.usable & &before.usable) {
        let owner = host_at(addr.ip()).expect("is a host");
        let is_named = |member: &&Value| member["name"] == format!("h{}", owner.index());
        let Some(member) = members.as_array().into_iter().flatten().find(is_named) else { continue };
        // Only a member that has answered a probe is certain to have its ports checked.
        let is_verifiable = !member["rtt_ms"].is_null()
            && machine(owner, |machine| machine.has_listened(addr.port(), stopped_at))
            && site(|site| site.impaired_until) < stopped_at;
        has_verified |= is_verifiable;
        let is_undoubted = ["silent", "flapping"].iter().all(|doubt| member[doubt] == false);
        let was_returned = is_undoubted && earlier.returned.contains(addr) && before.returned.contains(addr);
        if is_verifiable && (!after.usable.contains(addr) || (was_returned && !after.returned.contains(addr)))
        {
            fail(id, DayRule::RestartOmission, format!("{addr} is missing, although its port is open"));
        }
    }
    if has_verified {
        exercise(DayRule::RestartOmission);
    } else {
        excuse(DayRule::RestartOmission);
    }
}
