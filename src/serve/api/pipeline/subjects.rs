//! Which services a request is about, for the records of callers and of refusals.

use crate::serve::api::call::query::QueryString;
use crate::serve::api::consul::local_reads;
use crate::serve::api::consul::queries;
use crate::serve::api::reads::filter;
use crate::serve::callers::{ANY_SERVICE, query_row_name};
use crate::view::View;
use serde_json::Value;

/// Whose current addresses or health an endpoint returns, or whose registration it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestSubject {
    /// The service in the path.
    Service,
    /// The local instance in the path.
    Instance,
    /// The local check in the path.
    Check,
    /// The registration in the body.
    Body,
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

impl RequestSubject {
    /// The names under which a read is recorded as a lookup.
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
            Self::Check | Self::Body | Self::Stream | Self::Nothing => Vec::new(),
        };
        names.retain(|name| !name.is_empty());
        if names.is_empty() && matches!(self, Self::Parameter | Self::List) {
            names.push(ANY_SERVICE.to_owned());
        }
        names
    }

    /// The service of a refused request. An id stands in for the name if the instance is unknown.
    pub(crate) fn service(self, id: &str, query: &QueryString, body: &[u8], view: &View) -> Option<String> {
        let of_instance = |id: &str| view.local().service_of(id).map_or(id, |name| name.as_str()).to_owned();
        match self {
            Self::Instance => Some(of_instance(id)),
            Self::Check => match view.local().checks.get(id) {
                Some(check) => check.definition.service_id.as_ref().map(|id| of_instance(id.as_str())),
                None => id.strip_prefix("service:").map(of_instance),
            },
            Self::Body => {
                let body: Value = serde_json::from_slice(body).ok()?;
                let service = field(&body, "Service").unwrap_or(&body);
                match field(&body, "ServiceID").and_then(Value::as_str) {
                    Some(id) => Some(of_instance(id)),
                    None => Some(field(service, "Name").or(field(service, "Service"))?.as_str()?.to_owned()),
                }
            }
            Self::Stream => Some(query.get("service").to_owned()),
            Self::Service | Self::Query | Self::Parameter | Self::List | Self::Nothing => {
                self.names(id, query, view).into_iter().find(|name| name != ANY_SERVICE)
            }
        }
    }
}

/// Like Consul, this ignores case.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}
