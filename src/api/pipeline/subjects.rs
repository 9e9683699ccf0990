//! Which services a request depends on, for the record of callers.

use super::route::ApiEndpoint;
use crate::api::call::query::QueryString;
use crate::api::consul::local_reads;
use crate::api::consul::queries;
use crate::api::reads::filter;
use crate::callers::{ANY_SERVICE, query_row_name};
use crate::view::View;

/// Whose current addresses or health an endpoint returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupSubject {
    /// The service in the path.
    Service,
    /// The local instance in the path.
    Instance,
    /// The service of the prepared query in the path.
    Query,
    /// The service in the parameter `service`, or any.
    Parameter,
    /// The services that the filter names, or any.
    List,
    /// Like [`Self::Parameter`], but the handler records the lookup, because a stream outlives its response.
    Stream,
    Nothing,
}

impl LookupSubject {
    /// There is no wildcard, so that a new route does not compile until it is classified here.
    pub(crate) const fn of(endpoint: ApiEndpoint) -> Self {
        use ApiEndpoint as E;
        match endpoint {
            E::HealthService | E::CatalogService | E::HealthChecks | E::LocalHealthByName => Self::Service,
            E::LocalService | E::LocalHealthById => Self::Instance,
            E::Queries => Self::Query,
            E::ShoalRouting | E::ShoalChanges => Self::Parameter,
            E::LocalServices
            | E::LocalChecks
            | E::CatalogNode
            | E::CatalogNodeServices
            | E::HealthNode
            | E::HealthState
            | E::ShoalTroubles
            | E::ShoalHolders => Self::List,
            E::ShoalWatch => Self::Stream,
            E::Greeting
            | E::RegisterService
            | E::DeregisterService
            | E::ServiceMaintenance
            | E::NodeMaintenance
            | E::RegisterCheck
            | E::DeregisterCheck
            | E::PassCheck
            | E::WarnCheck
            | E::FailCheck
            | E::UpdateCheck
            | E::Own
            | E::Members
            | E::Version
            | E::Join
            | E::Leave
            | E::Stop
            | E::StopWaiting
            | E::ForceLeave
            | E::Reload
            | E::AgentMetrics
            | E::Monitor
            | E::Host
            | E::Datacenters
            | E::CatalogNodes
            | E::CatalogServices
            | E::Leader
            | E::Peers
            | E::ShoalStatus
            | E::ShoalMembers
            | E::ShoalCallers(_)
            | E::TemplateServices
            | E::ShoalHistory
            | E::ShoalPastInstances
            | E::ShoalRtt
            | E::ShoalLinks
            | E::ShoalDoctor
            | E::ShoalMigration
            | E::Holder
            | E::Registrar
            | E::Keyring
            | E::InstallKey
            | E::UseKey
            | E::RemoveKey
            | E::OpenApi
            | E::Metrics
            | E::Dashboard
            | E::RedirectToDashboard
            | E::KeyValue
            | E::EmptyList
            | E::Acl
            | E::Coordinates
            | E::CoordinatesOfNode
            | E::CoordinatesOfDatacenters
            | E::UpdateCoordinate
            | E::FireEvent
            | E::EventList
            | E::CatalogRegister
            | E::CatalogDeregister
            | E::Unsupported(_) => Self::Nothing,
        }
    }

    /// The names under which the router records a request.
    pub(crate) fn names(self, id: &str, query: &QueryString, view: &View) -> Vec<String> {
        let of_instance = |id: &str| Some(local_reads::instance(view.local(), id)?.name.to_string());
        let mut names: Vec<String> = match self {
            Self::Service => vec![id.to_owned()],
            Self::Instance => of_instance(id).into_iter().collect(),
            Self::Query => match id.strip_suffix("/execute").map(|name| (name, queries::find(view, name))) {
                Some((_, Some(found))) => vec![found.service.clone(), query_row_name(&found.name)],
                Some((name, None)) => vec![query_row_name(name)],
                None => Vec::new(),
            },
            Self::Parameter => vec![query.get("service").to_owned()],
            Self::List => filter::selected_services(query.get("filter"), &of_instance).unwrap_or_default(),
            Self::Stream | Self::Nothing => Vec::new(),
        };
        names.retain(|name| !name.is_empty());
        if names.is_empty() && matches!(self, Self::Parameter | Self::List) {
            names.push(ANY_SERVICE.to_owned());
        }
        names
    }
}
