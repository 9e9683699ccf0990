//! Changes of this host's registrations: services, checks, heartbeats and maintenance.
//!
//! Each request becomes a command for the agent's loop. The answer follows the reply of the loop. At that
//! time the change is durable, and visible on this host.

use super::relay::{copy_of, relay, relay_check_removal, relay_heartbeat, shortened};
use crate::model::{
    CheckDefinition, CheckId, CheckStatus, InstanceId, LocalCommand, LocalError, NODE_MAINTENANCE,
    ServiceDefinition,
};
use crate::node::definition::file::is_script;
use crate::node::definition::relayed::RelayedChange;
use crate::node::definition::{check_registration, check_update, make_ids_unique, service_registration};
use crate::node::request::{Request, RequestError};
use crate::serve::api::access;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::{refused, unknown_check, unknown_service};
use crate::serve::api::call::query::{check_tenancy, parse_bool};
use crate::serve::api::call::reply::{Failure, HandlerResult, done, with_warning};
use http::StatusCode;

/// The warning for a withdrawal that was applied without the disk.
pub(crate) fn not_saved(reason: &str) -> String {
    format!("not saved yet, so a restart of the agent may undo it: {reason}")
}

impl Call {
    async fn command(&self, command: LocalCommand) -> HandlerResult {
        self.note_provider_of(&command);
        match self.ask(|reply| Request::Local(command, reply)).await? {
            Ok(()) => Ok(done()),
            Err(RequestError::NotKept(reason)) => Ok(with_warning(done(), Some(not_saved(&reason)))),
            Err(error) => Err(refused(error)),
        }
    }

    /// Like [`Self::command`], and logs who made the change.
    async fn change(&self, what: &str, id: &str, command: LocalCommand) -> HandlerResult {
        let outcome = self.command(command).await?;
        access::changed(self.caller, what, id);
        Ok(outcome)
    }

    /// Checks that the caller may change the instance with this id, if there is one.
    pub(crate) fn may_change(&self, id: &InstanceId) -> Result<(), Failure> {
        let view = self.app.view.load();
        match view.local().service_of(id.as_str()) {
            Some(name) => self.permits(Permission::Service(name.as_str())),
            None => Ok(()),
        }
    }

    /// Checks that the caller may change this check. It belongs to an instance or to the node.
    pub(crate) fn may_change_check(&self, id: &CheckId) -> Result<(), Failure> {
        let view = self.app.view.load();
        match view.local().checks.get(id) {
            Some(_) if id.as_str() == NODE_MAINTENANCE => self.permits(Permission::Steer),
            Some(check) if !view.local().is_listed(check) => self.permits(Permission::Administer),
            Some(check) => self.may_change_checks_of(check.definition.service_id.as_ref()),
            None => Ok(()),
        }
    }

    /// Checks that the caller may register this instance. The caller must also be allowed to change what it
    /// replaces, because that may belong to another caller. `held` is the instance of a holder that repeats its claim.
    pub(crate) fn may_register(
        &self,
        definition: &ServiceDefinition,
        held: Option<&InstanceId>,
    ) -> Result<(), Failure> {
        self.permits(Permission::Service(definition.service.name.as_str()))?;
        self.may_change(&definition.service.id)?;
        self.may_publish(&definition.service, held)?;
        definition.checks.iter().try_for_each(|check| self.may_take_id(check))
    }

    /// Checks that the caller may give a check its id. Programs compute the id `service:ID` to send heartbeats and cannot
    /// choose another one. So it is kept for that instance, and for callers who may register a service of that name.
    fn may_take_id(&self, check: &CheckDefinition) -> Result<(), Failure> {
        self.may_change_check(&check.id)?;
        let (Some(rest), Some(own)) = (check.id.as_str().strip_prefix("service:"), &check.service_id) else {
            return Ok(());
        };
        if rest.strip_prefix(own.as_str()).is_some_and(|end| end.is_empty() || end.starts_with([':', '~'])) {
            return Ok(());
        }
        let other = rest.split(':').next().unwrap_or(rest);
        self.permits(Permission::Service(other)).map_err(|failure| {
            let text = format!(
                "{}, because the CheckID {:?} is kept for that service",
                failure.text,
                check.id.as_str()
            );
            Failure { text, ..failure }
        })
    }

    /// Like [`Self::may_register`], for a check.
    pub(crate) fn may_register_check(&self, definition: &CheckDefinition) -> Result<(), Failure> {
        self.may_change_checks_of(definition.service_id.as_ref())?;
        let view = self.app.view.load();
        let known = view.local().checks.get(&definition.id);
        if definition.service_id.is_none() && known.is_none_or(|check| check.definition.service_id.is_some())
        {
            self.permits(Permission::Steer).map_err(|failure| {
                let text = format!(
                    "check {:?} has no ServiceID, so its failure would take every service of this host out of lookups: expected \
                     the ServiceID of an instance, or an operator as the caller (docs/operations/access.md); {}",
                    definition.id.as_str(),
                    failure.text
                );
                Failure { text, ..failure }
            })?;
        }
        self.may_take_id(definition)
    }

    fn may_change_checks_of(&self, service: Option<&InstanceId>) -> Result<(), Failure> {
        service.map_or_else(|| self.permits(Permission::Administer), |id| self.may_change(id))
    }

    /// Whether the caller's permission depends on what an id belongs to.
    pub(crate) fn is_checked_by_name(&self) -> bool {
        self.app.access.has_name_rules() || self.caller.is_restricted()
    }

    fn service_id(&self) -> Result<InstanceId, Failure> {
        // An invalid id is treated like an unknown one.
        let id = InstanceId::new(&self.id).map_err(|_| unknown_service(&self.id))?;
        self.may_change(&id)?;
        // With rules for service names, check here whether the instance exists. Otherwise another caller
        // could register it before the loop executes the command, and this caller's permission would not be
        // checked.
        if self.is_checked_by_name() && self.app.view.load().local().service_of(id.as_str()).is_none() {
            return Err(unknown_service(&self.id));
        }
        Ok(id)
    }

    fn check_id(&self) -> Result<CheckId, Failure> {
        let id = CheckId::new(&self.id).map_err(|_| unknown_check(&self.id))?;
        self.may_change_check(&id)?;
        if self.is_checked_by_name() && self.app.view.load().local().checks.get(&id).is_none() {
            return Err(unknown_check(&self.id));
        }
        Ok(id)
    }

    fn enable(&self) -> Result<bool, Failure> {
        match self.query.get("enable") {
            "" => Err(Failure::bad("Missing value for enable")),
            text => {
                parse_bool(text).ok_or_else(|| Failure::bad(format!("Invalid value for enable: {text:?}")))
            }
        }
    }

    /// Rejects the parameters that would change a write's meaning, and that this agent does not implement.
    fn check_parameters(&self) -> Result<(), Failure> {
        check_tenancy(&self.query, &self.headers)?;
        // If these were ignored, a process that exits would deregister the instance of its successor.
        match ["holder", "holder-port", "take-over"].into_iter().find(|name| self.query.has(name)) {
            Some(name) => Err(Failure::bad(format!(
                "Invalid query parameter: {name:?} - expected a claim at /v1/shoal/holders instead; upgrade the \
                 client library or the shoal program that sent this request, and restart its process"
            ))),
            None => Ok(()),
        }
    }
}

impl Call {
    /// Rejects script checks unless the configuration enables them. A caller that may register a script can
    /// run any program as the agent's user.
    pub(crate) fn admits(&self, check: &CheckDefinition) -> Result<(), Failure> {
        self.may_run_beside_keys(check)?;
        if !is_script(check) {
            return Ok(());
        }
        self.permits(Permission::Scripts)?;
        if !self.app.info.script_checks {
            return Err(Failure::internal(
                "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' \
                 to true",
            ));
        }
        Ok(())
    }
}

pub(crate) async fn register_service(mut call: Call) -> HandlerResult {
    call.check_parameters()?;
    let body = call.body().await?;
    let mut definition = Box::new(service_registration(&body)?);
    make_ids_unique(&mut definition, call.app.view.load().local());
    definition.checks.iter().try_for_each(|check| call.admits(check))?;
    call.may_register(&definition, None)?;
    let replace = "replace-existing-checks";
    let replace_existing_checks =
        call.query.has(replace) && parse_bool(call.query.get(replace)).unwrap_or(true);
    let id = definition.service.id.clone();
    let warnings = call.app.registration_warnings(&definition);
    let name = definition.service.name.clone();
    let command = LocalCommand::RegisterService { definition, replace_existing_checks };
    let outcome = call.change("register service", id.as_str(), command).await?;
    call.app.refusals.note_registered(name.as_str());
    Ok(with_warning(outcome, warnings))
}

pub(crate) async fn deregister_service(call: Call) -> HandlerResult {
    call.check_parameters()?;
    if let Some(relayed) = relay(&call, RelayedChange::Deregister).await {
        return relayed;
    }
    let id = call.service_id()?;
    call.change("deregister service", &call.id, LocalCommand::DeregisterService(id)).await
}

pub(crate) async fn register_check(mut call: Call) -> HandlerResult {
    call.check_parameters()?;
    let body = call.body().await?;
    let definition = Box::new(check_registration(&body)?);
    call.admits(&definition)?;
    call.may_register_check(&definition)?;
    let id = definition.id.clone();
    let reply = call.ask(|reply| Request::Local(LocalCommand::RegisterCheck(definition), reply));
    match reply.await? {
        Ok(()) => {
            access::changed(call.caller, "register check", id.as_str());
            Ok(done())
        }
        Err(RequestError::Local(LocalError::UnknownService(id))) => {
            let advice = copy_of(call.app.view.load().local(), &id).map(|_| {
                ". It is registered with Consul's agent: register the service again, or send the check to Consul's address"
            });
            Err(Failure::not_found(format!("ServiceID {id:?} does not exist{}", advice.unwrap_or_default())))
        }
        Err(error) => Err(refused(error)),
    }
}

pub(crate) async fn deregister_check(call: Call) -> HandlerResult {
    call.check_parameters()?;
    if let Some(relayed) = relay_check_removal(&call).await {
        return relayed;
    }
    let id = call.check_id()?;
    call.change("deregister check", &call.id, LocalCommand::DeregisterCheck(id)).await
}

/// Handles `pass`, `warn` and `fail`. The parameter `note` becomes the output.
pub(crate) async fn heartbeat(call: Call, status: CheckStatus) -> HandlerResult {
    call.check_parameters()?;
    let output = call.query.get("note").to_owned();
    relay_heartbeat(&call, status, &output)?;
    let id = call.check_id()?;
    let hint = hint_for_instance_id(&call, &id);
    call.command(LocalCommand::UpdateCheck { id, status, output }).await.map_err(hint)
}

/// Names the instance's check in the error for a heartbeat that names the instance.
fn hint_for_instance_id(call: &Call, id: &CheckId) -> impl FnOnce(Failure) -> Failure + use<> {
    let meant = format!("service:{id}");
    let exists = call.app.view.load().local().checks.contains_key(meant.as_str());
    move |failure| match failure.status {
        StatusCode::NOT_FOUND if exists => {
            Failure::not_found(format!("{} Did you mean {meant:?}?", failure.text))
        }
        _ => failure,
    }
}

pub(crate) async fn update_check(mut call: Call) -> HandlerResult {
    call.check_parameters()?;
    let body = call.body().await?;
    let command = check_update(&call.id, &body)?;
    if let LocalCommand::UpdateCheck { status, output, .. } = &command {
        relay_heartbeat(&call, *status, output)?;
    }
    let id = call.check_id()?;
    let hint = hint_for_instance_id(&call, &id);
    call.command(command).await.map_err(hint)
}

pub(crate) async fn service_maintenance(call: Call) -> HandlerResult {
    call.check_parameters()?;
    if call.id.is_empty() {
        return Err(Failure::bad("Missing service ID"));
    }
    let enable = call.enable()?;
    let change = RelayedChange::Maintenance { enable, reason: shortened(call.query.get("reason")) };
    if let Some(relayed) = relay(&call, change).await {
        return relayed;
    }
    let id = call.service_id()?;
    let reason = call.query.get("reason").to_owned();
    let what = if enable { "drain service" } else { "end draining service" };
    call.change(what, &call.id, LocalCommand::ServiceMaintenance { id, enable, reason }).await
}

pub(crate) async fn node_maintenance(call: Call) -> HandlerResult {
    call.check_parameters()?;
    let enable = call.enable()?;
    let reason = call.query.get("reason").to_owned();
    call.command(LocalCommand::NodeMaintenance { enable, reason }).await
}
