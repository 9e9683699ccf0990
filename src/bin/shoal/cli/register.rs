//! `shoal register` and `shoal deregister`.

use super::Exit;
use super::support::address_argument::{self, AddressAndPort};
use super::support::address_notes::AddressArgument;
use super::support::args::{self, CheckFlags, Common, Definition};
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use serde_json::json;
use shoal::client::{Client, Error, Instance, Query, Service};
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::{COPY_MARK, CheckStatus};
use std::collections::BTreeSet;
use std::time::Duration;

/// Maximum number of instances on other hosts that an error names.
const NAMED_MAX: usize = 10;

/// Flags of `shoal register`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Prints the instance ID or, with --format json, an object with id, service and status.\n\
    Registering replaces any instance with the same ID. With --check-ttl, the registration counts\n\
    as the first heartbeat, so the instance starts out passing. Send later heartbeats with\n\
    `shoal heartbeat`.\n\n\
    Examples:\n  shoal register web 8080\n  \
    shoal register web http://10.0.0.7:8080 --check-http http://10.0.0.7:8080/health\n  \
    shoal register cart --port 7001 --tag v2 --check-ttl 10s"
)]
pub(crate) struct Register {
    /// Name of the service
    name: String,

    /// Address of the instance: PORT on this node, HOST:PORT, or SCHEME://HOST[:PORT]
    #[arg(value_parser = address_argument::parse, conflicts_with_all = ["address", "port"])]
    url: Option<AddressAndPort>,

    #[command(flatten)]
    definition: Definition,

    /// Add a TTL health check, which turns critical if no heartbeat arrives for this long
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    check_ttl: Option<Duration>,

    #[command(flatten)]
    checks: CheckFlags,

    /// Initial status of the checks [default: critical, but passing for --check-ttl without --single-writer]
    #[arg(long, value_parser = args::status())]
    status: Option<CheckStatus>,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn register(args: Register, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    let checks = args.checks.specs()?;
    if checks.is_empty() && args.check_ttl.is_none() && args.status.is_some() {
        return Err(CliFailure::usage(
            "--status needs a check: expected --check-ttl DURATION, --check-http URL, ...",
        ));
    }
    let mut definition = args.definition;
    if let Some(target) = args.url {
        definition.address = Some(target.address).filter(|address| !address.is_empty());
        definition.port = Some(target.port);
    }
    if checks.is_empty() && args.check_ttl.is_none() && definition.deregister_after.is_some() {
        return Err(CliFailure::usage(
            "--deregister-after needs a check: expected --check-ttl DURATION, --check-http URL, ...",
        ));
    }
    service_name::check_registration(&args.name, &definition, output)?;
    let place = AddressArgument::of(&definition);
    let starts_passing = args.check_ttl.is_some() && !definition.single_writer;
    let awaits_heartbeat = args.check_ttl.is_some() && !starts_passing && args.status.is_none();
    let weight = definition.weight;
    let mut service = definition.service(&args.name);
    if let Some(ttl) = args.check_ttl {
        service = service.ttl(ttl);
    }
    if let Some(status) = args.status {
        service = service.status(status);
    }
    let bare = checks.is_empty() && args.check_ttl.is_none();
    service = checks.into_iter().fold(service, Service::check);
    let known = unless_forbidden(client.local_services().await)?.remove(service.instance_id());
    let registration = client.register(service).await?;
    place.print_notes(registration.id(), &args.name, known.as_ref(), output);
    if !output.is_quiet() {
        print_warning(&client, output);
        if let (Some(wanted), Some(_)) = (weight, &known) {
            warn_of_overridden_weight(&client, registration.id(), wanted, output).await;
        }
        if awaits_heartbeat && known.is_none() {
            output.note(format!("a single writer is critical until `shoal heartbeat {}`", registration.id()));
        }
    }
    if output.is_json() {
        let first = if bare || starts_passing { CheckStatus::Passing } else { CheckStatus::Critical };
        let status = args.status.unwrap_or(first);
        output.json(&json!({"id": registration.id(), "service": args.name, "status": status}))?;
    } else {
        output.line(registration.id())?;
    }
    Ok(Exit::Done)
}

/// What a holder sets overrides the definition.
async fn warn_of_overridden_weight(client: &Client, id: &str, wanted: u16, output: &mut Output<'_>) {
    let services = client.local_services().await.unwrap_or_default();
    if let Some(instance) = services.get(id)
        && instance.weights.passing != u32::from(wanted)
    {
        output.error(format_args!(
            "warning: {id} keeps the weight {}, because its `shoal run` or application has set that; restart it with the weight \
             {wanted}, or without one",
            instance.weights.passing
        ));
    }
}

/// A read that only improves a message. A caller may have the right to register without the right to read.
pub(super) fn unless_forbidden<T: Default>(read: Result<T, Error>) -> Result<T, Error> {
    match read {
        Err(Error::Api { status: 403, .. }) => Ok(T::default()),
        read => read,
    }
}

/// Flags of `shoal deregister`.
#[derive(Debug, clap::Args)]
pub(crate) struct Deregister {
    /// Instance ID, as printed by `shoal register`
    id: String,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn deregister(args: Deregister, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    match client.deregister(&args.id).await {
        Ok(()) => {
            output.done(format_args!("deregistered {}", args.id))?;
            print_warning(&client, output);
            Ok(Exit::Done)
        }
        Err(e) if e.is_unknown() => Err(unknown_instance(&client, &args.id, false).await?),
        Err(e) => Err(e.into()),
    }
}

/// Prints the warnings that came with a change.
pub(super) fn print_warning(client: &Client, output: &mut Output<'_>) {
    if let Some(warning) = client.take_warning() {
        output.error(format_args!("warning: {warning}"));
    }
}

/// Explains why this host has no instance `id`, and names similar ones or instances on other hosts. If the command
/// `takes_names` of services too, those are among the similar ones.
pub(super) async fn unknown_instance(
    client: &Client,
    id: &str,
    takes_names: bool,
) -> Result<CliFailure, CliFailure> {
    let services = unless_forbidden(client.local_services().await)?;
    let is_copy = |id: &str| services.get(id).is_some_and(|it| it.meta.contains_key(COPY_MARK));
    if is_copy(id) || is_copy(&format!("consul:{id}")) {
        return Ok(CliFailure::no(format!(
            "{id:?} is registered with Consul's agent: change it there, with `consul maint` or `consul services deregister`. \
             Shoal forwards the change only after the port swap, while `shoal consul` runs"
        )));
    }
    let named: Vec<&str> =
        services.iter().filter(|(_, s)| s.name.eq_ignore_ascii_case(id)).map(|(id, _)| id.as_str()).collect();
    if !named.is_empty() {
        return Ok(CliFailure::no(format!(
            "{id:?} is a service, not an instance: expected one of {}",
            named.join(", ")
        )));
    }
    let elsewhere = elsewhere(client, id).await.unwrap_or_default();
    if !elsewhere.is_empty() {
        let places: Vec<String> = elsewhere
            .iter()
            .take(NAMED_MAX)
            .map(|i| format!("{} on {}", i.service.id, i.node.name))
            .collect();
        let more = elsewhere.len().saturating_sub(NAMED_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        return Ok(CliFailure::no(format!(
            "this host has no instance {id:?}; run this command on the host that has it: {}{more}",
            places.join(", ")
        )));
    }
    let near = service_name::file_hint(id).map(str::to_owned);
    let mut known: BTreeSet<&str> = services.keys().map(String::as_str).collect();
    if takes_names {
        known.extend(services.values().map(|instance| instance.name.as_str()));
    }
    let near = near.unwrap_or_else(|| did_you_mean(id, known));
    let near = if near.is_empty() { "; `shoal services NAME` shows the IDs of a service" } else { &near };
    Ok(CliFailure::no(format!("this host has no instance {id:?}{near}")))
}

/// Returns the instances of service `id` on all hosts, or if there are none, all instances with this id.
async fn elsewhere(client: &Client, id: &str) -> Result<Vec<Instance>, CliFailure> {
    let of_service = client.health(id, &Query::default()).await?;
    if !of_service.is_empty() {
        return Ok(of_service);
    }
    let mut found = Vec::new();
    // Search only services whose name begins the id, which is the usual form. This limits the requests.
    for name in client.services().await?.into_keys().filter(|name| id.starts_with(name.as_str())) {
        found.extend(
            client.health(&name, &Query::default()).await?.into_iter().filter(|i| i.service.id == id),
        );
    }
    Ok(found)
}
