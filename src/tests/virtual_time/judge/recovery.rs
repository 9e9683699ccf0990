//! Judges that everything recovers without an operator, and that all interfaces then agree with what really runs.

use super::DayRule;
use crate::sim::HostId;
use crate::virtual_time::callers::health_path;
use crate::virtual_time::day::Day;
use crate::virtual_time::host::DayHost;
use crate::virtual_time::machine::{ip_of, machine};
use crate::virtual_time::plan::Workload;
use crate::virtual_time::requests::{Addresses, dig, get, get_json};
use crate::virtual_time::timeline::{exercise, fail, now};
use std::time::Duration;

/// A flapping check or member is distrusted for some minutes.
const RECOVERY_MAX: Duration = Duration::from_secs(330);

/// Returns when these hosts form a cluster in which all callers get the right instances.
pub(in crate::virtual_time) async fn await_recovery(day: &Day, cluster: impl Iterator<Item = HostId>) {
    let cluster: Vec<&DayHost> = cluster.map(|host| day.host(host)).collect();
    let began = now();
    for host in &cluster {
        while let Err((rule, how)) = compare(day, host, &cluster).await {
            if now() > began + RECOVERY_MAX {
                return fail(host.id, rule, how);
            }
            tokio::time::sleep(Duration::from_secs(2).max((now() - began) / 4)).await;
        }
    }
}

async fn expected(cluster: &[&DayHost], workload: Workload) -> Option<Addresses> {
    let mut addresses = Addresses::new();
    for host in cluster {
        let of_node = host.ledger.state(host, None).await?;
        let own =
            if workload == Workload::Job { of_node } else { host.ledger.state(host, Some(workload)).await? };
        let port = if workload == Workload::Web { own.port } else { Some(host.port(workload)) };
        if let (Some(port), false) = (port, of_node.is_drained || own.is_drained) {
            addresses.insert((ip_of(host.id), port).into());
        }
    }
    Some(addresses)
}

async fn compare(day: &Day, host: &DayHost, cluster: &[&DayHost]) -> Result<(), (DayRule, String)> {
    let id = host.id;
    let (file, proxy) =
        machine(id, |machine| (machine.disk.text(&host.proxy_file()), machine.proxy_config.clone()));
    for workload in Workload::ALL {
        let name = workload.name();
        let wanted = expected(cluster, workload)
            .await
            .ok_or((DayRule::Recovery, "an agent does not respond".to_owned()))?;
        let rendered = |text: &Option<String>| {
            let endpoints = text.as_ref()?.split(';').nth(workload as usize)?.split_whitespace();
            Some(endpoints.map(|word| word.parse().map_err(|_| word.to_owned())).collect())
        };
        // Only `?ranked` lists the standbys.
        let preferred =
            wanted.iter().copied().take(if workload == Workload::Db { 1 } else { usize::MAX }).collect();
        let answers = [
            (
                DayRule::HttpRecovery,
                get(id, &health_path(workload)).await.map(|response| response.instances()),
                &preferred,
            ),
            (
                DayRule::HttpRecovery,
                get(id, &(health_path(workload) + "&ranked")).await.map(|response| response.instances()),
                &wanted,
            ),
            (DayRule::DnsRecovery, dig(id, &format!("{name}.service.consul")).await, &preferred),
            (DayRule::FileRecovery, rendered(&file), &preferred),
            (DayRule::ProxyRecovery, rendered(&proxy), &preferred),
        ];
        for (rule, found, wanted) in answers {
            exercise(rule);
            if found != Some(Ok(wanted.clone())) {
                return Err((rule, format!("{name} is {found:?}, expected {wanted:?}")));
            }
        }
    }
    let members = get_json(id, "/v1/shoal/members").await.unwrap_or_default();
    let states = members.as_array().into_iter().flatten().map(|member| &member["status"]);
    let states: Vec<_> = states.filter(|status| *status != "left").collect();
    exercise(DayRule::MemberRecovery);
    if states != vec!["alive"; cluster.len()] {
        return Err((DayRule::MemberRecovery, format!("{states:?}")));
    }
    if let Some(west) = day.plan.west().filter(|_| cluster[0].id == HostId(0)) {
        let far = dig(id, "far.service.any.consul").await;
        exercise(DayRule::LinkRecovery);
        if far != Some(Ok([(ip_of(west), 80).into()].into())) {
            return Err((DayRule::LinkRecovery, format!("far is {far:?}")));
        }
    }
    Ok(())
}
