//! `shoal simulate --from-cluster`: describes the running cluster as a scenario file.

use crate::cli::Exit;
use crate::cli::failure::CliFailure;
use crate::cli::output::Output;
use crate::client::{Client, Instance, Member, Query};
use crate::model::{ALL_INSTANCES_KEY, MemberStatus, PRIORITY_KEY};
use crate::sim::file::{INSTANCES_MAX, LATENCIES_MAX, is_service_name, quoted, settings_lines};
use std::collections::BTreeMap;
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
    let status = client.status().await?;
    let (members, others): (Vec<Member>, Vec<Member>) =
        client.members().await?.into_iter().partition(|member| member.status.is_live());
    let own = status.node.unwrap_or_default();
    let mut gaps = vec![
        format!("the settings of other agents: all get those of {own}"),
        "who calls which service, and what programs can serve: add [[callers]] and [[programs]]".to_owned(),
        "packet loss, and how soon checks notice that a program has ended".to_owned(),
    ];
    let failed = others.iter().filter(|member| member.status == MemberStatus::Failed).count();
    gaps.extend((failed > 0).then(|| format!("{failed} failed members are left out")));
    let tag = grouping_tag(&members, by)?;
    gaps.extend(
        tag.is_none().then(|| "zones: no host has the tag zone or rack, and --by names no other".to_owned()),
    );
    let services = services(client, &mut gaps).await?;
    let latencies = latencies(client, &members, tag, &own, &mut gaps).await;

    let about = format!("The cluster {}, as {own} sees it.", status.cluster.unwrap_or_default());
    let mut text = "# Not learned from the cluster:\n".to_owned();
    for gap in &gaps {
        let gap = crate::cli::table::on_one_line(gap);
        output.note(format_args!("not learned: {gap}"));
        let _ = writeln!(text, "# - {gap}");
    }
    let _ = write!(text, "about = {}\nlasts = \"60s\"\n\n[settings]\n", quoted(&about));
    text.extend([settings_lines(&status.all["settings"]), latencies, nodes(&members, tag, &services)]);
    output.raw(text.as_bytes())?;
    Ok(Exit::Done)
}

fn grouping_tag<'a>(members: &[Member], by: Option<&'a str>) -> Result<Option<&'a str>, CliFailure> {
    let exists = |tag: &&str| members.iter().any(|member| member.tags.contains_key(*tag));
    match by {
        Some(tag) if !exists(&tag) => {
            Err(CliFailure::usage(format!("--by {tag}: expected a tag of some live member")))
        }
        _ => Ok(by.or_else(|| ["zone", "rack"].into_iter().find(exists))),
    }
}

async fn services(client: &Client, gaps: &mut Vec<String>) -> Result<HostServices, CliFailure> {
    let (mut all, mut left_out, mut without_port) = (HostServices::new(), 0, 0);
    for name in client.services().await?.keys() {
        for instance in client.health(name, &Query::default()).await? {
            let of_host = all.entry(instance.node.name.clone()).or_default();
            if !is_service_name(name) || of_host.values().sum::<usize>() >= usize::from(INSTANCES_MAX) {
                left_out += 1;
                continue;
            }
            without_port += usize::from(instance.service.port == 0);
            *of_host.entry(service_keys(name, &instance)).or_default() += 1;
        }
    }
    gaps.extend((left_out > 0).then(|| {
        format!("{left_out} instances are left out: their host has more than {INSTANCES_MAX}, or their name does not fit")
    }));
    gaps.extend(
        (without_port > 0)
            .then(|| format!("{without_port} instances have no port, and are simulated with one")),
    );
    Ok(all)
}

fn service_keys(name: &str, instance: &Instance) -> String {
    let mut keys = format!("name = {}", quoted(name));
    if instance.checks.iter().any(|check| !check.service_id.is_empty()) {
        keys.push_str(", ttl = \"24h\"");
    }
    if let Some(priority) = instance.service.meta.get(PRIORITY_KEY).and_then(|it| it.parse::<u16>().ok()) {
        let _ = write!(keys, ", priority = {priority}");
    }
    if instance.service.meta.get(ALL_INSTANCES_KEY).is_some_and(|all| all == "true") {
        keys.push_str(", all_instances = true");
    }
    keys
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
    gaps.extend(
        (unknown > 0)
            .then(|| format!("the latency between {unknown} pairs of groups: they get that of [network]")),
    );
    let within = latency(within);
    gaps.extend(
        within.is_none().then(|| "the latency within groups: [network] has that of a LAN".to_owned()),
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
        let tags =
            tags.map(|(key, value)| format!("{} = {}", toml::Value::from(key.as_str()), quoted(value)));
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
