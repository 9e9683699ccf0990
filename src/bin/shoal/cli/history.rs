//! `shoal history`: what has happened, as the agent recorded it.

use super::Exit;
use super::support::args::Common;
use super::{support::check_output, support::service_name};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use jiff::ZonedDateTime;
use shoal::client::Client;
use shoal::serve::history::EventName;
use shoal::serve::history::when::{self, When};
use shoal::serve::suggest::did_you_mean;
use shoal_types::api::HistoryEntry;
use std::collections::BTreeSet;

/// Characters of a check's output or of a reason in the table. JSON has all of it.
const DETAIL_CHARS_MAX: usize = 160;

/// Flags of `shoal history`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Lists registrations, health and routing changes, maintenance, and members that went silent, failed,\n\
    restarted, left or returned, oldest first. Each agent records what it observes. The author of a\n\
    change is recorded only on the host where the change was made. Periods that the agent did not\n\
    observe are listed as gaps. The table folds a flapping check's events, or a burst of similar events,\n\
    into one line.\n\n\
    WHEN is a relative time (2h, 3d), a time of day (02:50), a date (2026-12-24, yesterday), a date\n\
    with a time (yesterday 23:00), or a timestamp pasted from `date`, `journalctl`, PostgreSQL or MySQL.\n\
    Times are local unless you specify a time zone.\n\
    JSON fields, one object per event: at, at_unix_ms, event, subject, text, node, service, id, check,\n\
    status, previous, address, reason, detail, by, late, until_unix_ms, count. See docs/reference/history.md.\n\n\
    Examples:\n  shoal history payments --since 02:30 --until 03:15\n  shoal history --node db-3 --since 2d\n  \
    shoal services payments --at 02:50"
)]
pub(crate) struct HistoryFlags {
    /// Only events for this service and the nodes that it ran on
    service: Option<String>,

    /// Only events for this node and its instances
    #[arg(long)]
    node: Option<String>,

    /// Begin at this time [default: the start of the history]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    since: Option<When>,

    /// End at this time [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    until: Option<When>,

    /// Read only the newest N events
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,

    /// Print every event on its own line, instead of folding similar events
    #[arg(long)]
    no_fold: bool,

    #[command(flatten)]
    common: Common,
}

/// The path of a request with these parameters.
pub(super) fn path_with<'a>(path: &str, parameters: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let query = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("{path}?{query}")
}

/// The time of a flag, which must not be in the future.
pub(super) fn past_ms(flag: &str, time: When, now: &ZonedDateTime) -> Result<u64, CliFailure> {
    let at_ms = time.start(now).map_err(|why| CliFailure::usage(format!("{flag}: {why}")))?;
    if at_ms > when::unix_ms_of(now) {
        let [at, now] = [at_ms, when::unix_ms_of(now)].map(|ms| when::show(ms, now));
        return Err(CliFailure::usage(format!(
            "{flag} is {at}: expected a time in the past; it is {now} now"
        )));
    }
    Ok(at_ms)
}

pub(super) async fn history(args: HistoryFlags, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let (client, now) = (args.common.reader(output)?, when::now());
    let since_ms = args.since.map(|since| past_ms("--since", since, &now)).transpose()?;
    let until_ms = args
        .until
        .map(|until| until.end(args.since, &now))
        .transpose()
        .map_err(|why| CliFailure::usage(format!("--until: {why}")))?;
    if let Some((since, until)) = since_ms.zip(until_ms).filter(|(since, until)| until < since) {
        let [since, until] = [since, until].map(|ms| when::show(ms, &now));
        return Err(CliFailure::usage(format!(
            "--until is {until}: expected a time after --since, which is {since}"
        )));
    }
    let parameters = [
        ("service", args.service.clone()),
        ("node", args.node.clone()),
        ("since", since_ms.map(when::rfc_3339)),
        ("until", until_ms.map(when::rfc_3339)),
        ("limit", Some(args.limit.to_string())),
        ("fold", (!output.is_json() && !args.no_fold).then(String::new)),
    ];
    let path = path_with(
        "/v1/shoal/history",
        parameters.into_iter().filter_map(|(name, value)| Some((name, value?))),
    );
    let (entries, _) = client.get_with_index::<Vec<HistoryEntry>>(&path).await?;
    let zones: BTreeSet<String> =
        entries.iter().map(|entry| when::zone_name(entry.at_unix_ms, &now)).collect();
    let show = if zones.len() > 1 { when::show_with_zone } else { when::show };
    let time = format!("TIME ({})", zones.into_iter().collect::<Vec<_>>().join("/"));
    let cells = |it: &HistoryEntry| {
        let subject =
            if it.node.as_ref() == Some(&it.subject) && it.service.is_none() { "" } else { &it.subject };
        vec![
            show(it.at_unix_ms, &now),
            it.node.clone().unwrap_or_default(),
            subject.to_owned(),
            sentence(it, &now),
        ]
    };
    let is_event = |it: &HistoryEntry| !it.subject.is_empty();
    if !entries.is_empty() || output.is_json() {
        // The last column holds the cause, so it wraps instead of being cut.
        output.list_with(&entries, &[&time, "NODE", "SERVICE", "EVENT"], cells, "", |text, _| {
            text.to_owned()
        })?;
    }
    if entries.first().is_some_and(|it| it.event == EventName::HistoryTruncated.as_str()) {
        output.note(format_args!(
            "read only the newest {} events; for earlier ones, pass --until, a service or a higher --limit",
            args.limit
        ));
    } else if !entries.iter().any(is_event) {
        output.note(format_args!("this agent has recorded no matching events{}", hint(&client, &args).await));
    }
    Ok(Exit::Done)
}

/// What happened, who did it, and why.
fn sentence(entry: &HistoryEntry, now: &ZonedDateTime) -> String {
    let mut text = entry.text.clone();
    if let Some(until) = entry.until_unix_ms.filter(|until| until.abs_diff(entry.at_unix_ms) >= 1_000) {
        let [from, until] = [entry.at_unix_ms, until].map(|ms| when::show(ms, now));
        let time = until
            .split_once(' ')
            .filter(|(date, _)| from.starts_with(date))
            .map_or(&*until, |(_, time)| time);
        text.push_str(&format!(" (until {time})"));
    }
    text.extend(entry.late.then_some(" (may have happened earlier)"));
    text.extend(entry.by.iter().map(|by| format!(", by {by}")));
    // A difference is bounded already, and each part of it may be the cause.
    let is_difference = matches!(
        EventName::parse(&entry.event),
        Some(EventName::InstanceUpdated | EventName::CheckUpdated | EventName::MemberTags)
    );
    let chars_max = if is_difference { None } else { Some(DETAIL_CHARS_MAX) };
    text.extend(entry.detail.iter().map(|detail| format!(": {}", check_output::one_line(detail, chars_max))));
    text
}

/// Points out a name that may be mistyped.
async fn hint(client: &Client, args: &HistoryFlags) -> String {
    let Ok(members) = client.members().await else { return String::new() };
    let is_member = |name: &str| members.iter().any(|it| it.name.eq_ignore_ascii_case(name));
    if let Some(node) = args.node.as_ref().filter(|node| !is_member(node)) {
        return format!(
            "; {node:?} is not a member now{}",
            did_you_mean(node, members.iter().map(|it| it.name.as_str()))
        );
    }
    let Some(service) = &args.service else { return String::new() };
    match service_name::guess(client, service).await {
        _ if is_member(service) => format!("; for the node, pass --node {service}"),
        Ok(Some(hint)) => format!("; no service {service:?} is registered now{hint}"),
        Ok(None) | Err(_) => String::new(),
    }
}
