//! Decides what an agent with rules for protected services accepts.
//!
//! An agent signs whatever it registers. A stolen host may be in its trusted network, or have the fleet's token. So other hosts
//! need a named token, also before the rule is enforced: a signature stays valid.

use super::Call;
use super::reply::Failure;
use crate::model::{CheckDefinition, CheckKind, CheckTarget, InstanceId, ServiceRecord};
use crate::serve::api::access::Caller;
use crate::view::View;
use http::StatusCode;

impl Call {
    fn is_from_other_host(&self, view: &View) -> bool {
        match self.caller.peer {
            Caller::Unix { .. } => false,
            Caller::Tcp(addr) => {
                let ip = addr.ip().to_canonical();
                !ip.is_loopback() && view.own_member().is_none_or(|own| own.record.addr.ip() != ip)
            }
            Caller::Unknown => true,
        }
    }

    /// Checks a registration. `held` is the instance that the caller has been keeping alive.
    pub(crate) fn may_publish(
        &self,
        service: &ServiceRecord,
        held: Option<&InstanceId>,
    ) -> Result<(), Failure> {
        let view = self.app.view.load();
        let (protection, local, name) = (view.protection(), view.local(), service.name.as_str());
        let is_repeated = || {
            let known = local.services.get(held.unwrap_or(&service.id));
            known.is_some_and(|known| **known == ServiceRecord { id: known.id.clone(), ..service.clone() })
        };
        if protection.rules().is_empty() || is_repeated() {
            return Ok(());
        }
        let replaced = held.into_iter().chain([&service.id]).filter_map(|id| local.service_of(id.as_str()));
        let signed =
            replaced.chain([&service.name]).find(|name| protection.signer_for(name.as_str()).is_some());
        if let Some(name) = signed
            && self.is_from_other_host(&view)
            && self.caller.token().is_none()
        {
            return Err(forbidden(format!(
                "this agent signs the protected service {name:?}: expected a caller on this host, or a token from \
                 [tokens]; the caller is {}",
                self.caller
            )));
        }
        match protection.missing_key(name) {
            Some(problem) if held.is_none() && protection.enforces(name) => Err(forbidden(problem)),
            _ => Ok(()),
        }
    }

    /// A script could read the service keys, and an HTTP check could register an instance as a local caller.
    pub(crate) fn may_run_beside_keys(&self, check: &CheckDefinition) -> Result<(), Failure> {
        let CheckKind::ActiveCheck(active) = &check.kind else { return Ok(()) };
        let can_write = match &active.target {
            CheckTarget::Script { .. } => true,
            CheckTarget::Http(http) => {
                !["GET", "HEAD"].contains(&http.method.as_str()) || !http.body.is_empty()
            }
            _ => false,
        };
        let view = self.app.view.load();
        if can_write && !view.protection().keys().is_empty() && self.is_from_other_host(&view) {
            return Err(forbidden(format!(
                "this agent has a service key, so check {:?} from another host may not run a script or send data: \
                 expected GET or HEAD without a body",
                check.id
            )));
        }
        Ok(())
    }
}

fn forbidden(why: String) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, format!("Permission denied: {why}"))
}
