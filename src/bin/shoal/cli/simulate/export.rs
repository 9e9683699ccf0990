//! `shoal simulate --from-cluster`: describes the running cluster as a scenario file.

use crate::cli::Exit;
use crate::cli::status::{agent_self, status_report};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize as _;
use serde_json::Value;
use shoal::client::{Client, Health, Instance, Member};
use shoal_protocol::model::{ALL_INSTANCES_KEY, MemberStatus, PRIORITY_KEY, SINGLE_WRITER_KEY};
use shoal_simulator::file::{
    INSTANCES_MAX, LATENCIES_MAX, basic_string, is_service_name, quoted, settings_lines,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

/// The node tags that the simulator uses.
const TAGS: [&str; 3] = ["region", "zone", "rack"];
/// Largest number of hosts of a group whose round-trip times are read.
const SAMPLED_MAX: usize = 5;
/// Largest number of names on a line.
const NAMES_PER_LINE: usize = 8;

/// The instances of each host, as the keys of their tables, with their number.
type HostServices = BTreeMap<String, BTreeMap<String, usize>>;

/// Prints the description. What it lacks is in a comment, and in notes.
pub(super) async fn export(
    client: &Client,
    by: Option<&str>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let status = status_report(client).await?;
    let (members, others): (Vec<Member>, Vec<Member>) =
        client.members().await?.into_iter().partition(|member| member.status.is_live());
    let own = status.node;
    let mut gaps = vec![
        format!("the settings of other agents, such as on_agent_failure: all agents get the settings of \
            {own}"),
        "who calls which service, with which tags, and what programs can serve: add [[callers]] and [[programs]]".to_owned(),
        "packet loss, and how soon checks notice that a program has ended".to_owned(),
    ];
    let failed = others.iter().filter(|member| member.status == MemberStatus::Failed).count();
    gaps.extend((failed > 0).then(|| format!("failed members, which are omitted: {failed}")));
    gaps.extend(unlike_the_simulator(client).await?);
    let tag = grouping_tag(&members, by)?;
    gaps.extend(
        tag.is_none().then(|| "zones: no host has the tag zone or rack, and --by names no other".to_owned()),
    );
    let services = services(client, &members, &mut gaps).await?;
    let latencies = latencies(client, &members, tag, &own, &mut gaps).await;

    let about = format!("The cluster {}, as {own} sees it.", status.cluster);
    let mut text = "# Not learned from the cluster:\n".to_owned();
    for gap in &gaps {
        let gap = crate::console::table::on_one_line(gap);
        output.note(format_args!("not learned: {gap}"));
        let _ = writeln!(text, "# - {gap}");
    }
    let _ = write!(text, "about = {}\nlasts = \"60s\"\n\n[settings]\n", quoted(&about));
    text.extend([settings_lines(&status.settings), latencies, nodes(&members, tag, &services)]);
    output.raw(text.as_bytes())?;
    Ok(Exit::Done)
}

fn grouping_tag<'a>(members: &[Member], by: Option<&'a str>) -> Result<Option<&'a str>, CliFailure> {
    let exists = |tag: &&str| members.iter().any(|member| member.tags.contains_key(*tag));
    match by {
        Some(tag) if !exists(&tag) => {
            let known: BTreeSet<&str> =
                members.iter().flat_map(|it| it.tags.keys()).map(String::as_str).collect();
            let known =
                if known.is_empty() { "none has tags".to_owned() } else { Vec::from_iter(known).join(", ") };
            Err(CliFailure::usage(format!("--by {tag}: expected a tag of some live member: {known}")))
        }
        _ => Ok(by.or_else(|| ["zone", "rack"].into_iter().find(exists))),
    }
}

/// What the agent does, or cannot tell, that a scenario has no words for.
async fn unlike_the_simulator(client: &Client) -> Result<Vec<String>, CliFailure> {
    let is_unranked = agent_self(client).await?.debug_config.prefer == Some(false);
    let has_links = !client.links().await?.is_empty();
    let gaps = [
        (is_unranked, "prefer = false: simulated callers prefer their zone and primaries"),
        (has_links, "linked clusters, and failover to them"),
    ];
    Ok(gaps.into_iter().filter(|(applies, _)| *applies).map(|(_, gap)| gap.to_owned()).collect())
}

async fn services(
    client: &Client,
    members: &[Member],
    gaps: &mut Vec<String>,
) -> Result<HostServices, CliFailure> {
    let (mut all, mut counts) = (HostServices::new(), BTreeMap::<String, usize>::new());
    let live: BTreeSet<&str> = members.iter().map(|member| member.name.as_str()).collect();
    for name in client.services().await?.keys() {
        let path = format!("/v1/health/service/{}?ranked", utf8_percent_encode(name, NON_ALPHANUMERIC));
        for raw in client.get_with_index::<Vec<Value>>(&path).await?.0 {
            let instance = Instance::deserialize(&raw).ok().filter(|it| live.contains(it.node.name.as_str()));
            let Some(instance) = instance else { continue };
            let of_host = all.entry(instance.node.name.clone()).or_default();
            let omitted = match () {
                () if !is_service_name(name) => {
                    Some("are omitted, because a scenario cannot have their name".to_owned())
                }
                () if !instance.health().is_usable() => {
                    Some("are omitted, because they are critical or in maintenance".to_owned())
                }
                () if of_host.values().sum::<usize>() >= usize::from(INSTANCES_MAX) => {
                    Some(format!("are omitted, because their host has more than {INSTANCES_MAX}"))
                }
                () => None,
            };
            if omitted.is_none() {
                *of_host.entry(service_keys(name, &instance, &raw["Service"])).or_default() += 1;
            }
            for gap in omitted.map_or_else(|| simplifications(&instance, &raw["Service"]), |why| vec![why]) {
                *counts.entry(gap).or_default() += 1;
            }
        }
    }
    gaps.extend(counts.into_iter().map(|(gap, count)| format!("instances that {gap}: {count}")));
    Ok(all)
}

/// How the simulated instance differs from the real one.
fn simplifications(instance: &Instance, raw: &Value) -> Vec<String> {
    let is_elsewhere = instance.address() != instance.node.address || raw["Locality"].is_object();
    let gaps = [
        (is_elsewhere, "have their own address or locality, but fail with the host that registered them"),
        (instance.health() == Health::Warning, "have a warning, but are simulated as passing"),
        (instance.service.port == 0, "have no port, but are simulated with one that no agent checks"),
    ];
    gaps.into_iter().filter(|(applies, _)| *applies).map(|(_, gap)| gap.to_owned()).collect()
}

/// `raw` is the JSON of the instance, which has fields that the client's type lacks.
fn service_keys(name: &str, instance: &Instance, raw: &Value) -> String {
    let service = &instance.service;
    let has_checks = instance.checks.iter().any(|check| !check.service_id.is_empty());
    let priority = service.meta.get(PRIORITY_KEY).and_then(|it| it.parse::<u16>().ok());
    let has_option = |key: &str| service.meta.get(key).is_some_and(|value| value == "true");
    // Other agents cannot check the port of such an instance, nor of a simulated one with a host name.
    let is_unchecked = service.port == 0 || instance.address() != instance.node.address;
    let locality = raw["Locality"].as_object().map(|place| {
        let [region, zone] =
            ["Region", "Zone"].map(|key| quoted(place.get(key).and_then(Value::as_str).unwrap_or_default()));
        format!("locality = {{ region = {region}, zone = {zone} }}")
    });
    let keys = [
        Some(format!("name = {}", quoted(name))),
        has_checks.then(|| r#"ttl = "24h""#.to_owned()),
        priority.map(|priority| format!("priority = {priority}")),
        has_option(ALL_INSTANCES_KEY).then(|| "all_instances = true".to_owned()),
        has_option(SINGLE_WRITER_KEY).then(|| "single_writer = true".to_owned()),
        (service.weights.passing > 1).then(|| format!("weight = {}", service.weights.passing)),
        locality,
        is_unchecked.then(|| r#"address = "elsewhere""#.to_owned()),
        (raw["OnAgentFailure"] == "critical").then(|| r#"on_agent_failure = "critical""#.to_owned()),
    ];
    Vec::from_iter(keys.into_iter().flatten()).join(", ")
}

/// `[network]`, with the latency within groups, and the `[[latencies]]` between them.
async fn latencies(
    client: &Client,
    members: &[Member],
    tag: Option<&str>,
    own: &str,
    gaps: &mut Vec<String>,
) -> String {
    let mut groups: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
    for member in members {
        groups.entry(tag.and_then(|tag| member.tags.get(tag))).or_default().push(&member.name);
    }
    let groups: Vec<_> = groups.into_iter().collect();
    let (mut within, mut between, mut count, mut unknown) = (Vec::new(), String::new(), 0, 0);
    for (number, (a, hosts)) in groups.iter().enumerate() {
        within.extend(one_way(client, members, own, [hosts, hosts]).await);
        for (b, others) in &groups[number + 1..] {
            let (Some(tag), Some(a), Some(b), true) = (tag, a, b, count < LATENCIES_MAX) else {
                unknown += 1;
                continue;
            };
            let Some(latency) = latency(one_way(client, members, own, [hosts, others]).await) else {
                unknown += 1;
                continue;
            };
            let [a, b] = [a, b].map(|value| quoted(&format!("{tag}={value}")));
            let _ = write!(between, "\n[[latencies]]\nbetween = [{a}, {b}]\n{latency}");
            count += 1;
        }
    }
    gaps.extend((unknown > 0).then(|| {
        format!("the latency between {unknown} pairs of groups: they use the latency in [network]")
    }));
    let within = latency(within);
    gaps.extend(
        within.is_none().then(|| "the latency within groups: [network] has a typical LAN latency".to_owned()),
    );
    format!("\n[network]\nunreachable_reports = true\n{}{between}", within.unwrap_or_default())
}

/// Halves of the round-trip times between two groups. Those that the agent `own` has measured are preferred to estimates.
async fn one_way(client: &Client, members: &[Member], own: &str, [a, b]: [&Vec<&str>; 2]) -> Vec<Duration> {
    let far = [(a, b), (b, a)].into_iter().find(|(near, _)| near.contains(&own)).map(|(_, far)| far);
    let measured =
        members.iter().filter(|it| it.name != own && far.is_some_and(|far| far.contains(&&*it.name)));
    let mut times: Vec<Duration> = measured.filter_map(|member| member.rtt).collect();
    if times.len() < SAMPLED_MAX {
        for (a, b) in a.iter().take(SAMPLED_MAX).flat_map(|a| b.iter().take(SAMPLED_MAX).map(move |b| (a, b)))
        {
            // A member may have left meanwhile.
            times.extend(if a == b { None } else { client.rtt(a, b).await.ok().and_then(|it| it.rtt) });
        }
    }
    times.into_iter().map(|rtt| rtt / 2).collect()
}

fn latency(mut times: Vec<Duration>) -> Option<String> {
    times.sort_unstable();
    let [min, median, max] = [times.first()?, &times[times.len() / 2], times.last()?]
        .map(|time| format!("\"{:.3}ms\"", time.as_secs_f64() * 1_000.0));
    Some(format!("latency = {{ min = {min}, median = {median}, max = {max} }}\n"))
}

/// One `[[nodes]]` for the hosts with the same tags and services.
fn nodes(members: &[Member], by: Option<&str>, services: &HostServices) -> String {
    let mut alike: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for member in members {
        let tags =
            member.tags.iter().filter(|(key, _)| TAGS.contains(&key.as_str()) || Some(key.as_str()) == by);
        let tags = tags.map(|(key, value)| format!("{} = {}", basic_string(key), quoted(value)));
        let mut keys =
            format!("start = \"settled\"\ntags = {{ {} }}\nservices = [\n", Vec::from_iter(tags).join(", "));
        for (service, count) in services.get(&member.name).into_iter().flatten() {
            let _ = writeln!(keys, "  {{ {service}, count = {count} }},");
        }
        alike.entry(keys + "]\n").or_default().push(quoted(&member.name));
    }
    let table = |(keys, names): (&String, &Vec<String>)| {
        let lines: Vec<String> = names.chunks(NAMES_PER_LINE).map(|line| line.join(", ")).collect();
        format!("\n[[nodes]]\nnames = [{}]\n{keys}", lines.join(",\n  "))
    };
    alike.iter().map(table).collect()
}
