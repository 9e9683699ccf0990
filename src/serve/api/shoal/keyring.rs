//! The cluster's keyring: lists the keys and the members that have them, and changes the keyring. Answers
//! never contain a key.
//!
//! These endpoints are available on the Unix socket only. Only root and the agent's user may change anything.
//! Members publish the ids of their keys in their own records.

use crate::model::{
    KEY_WANT, KeyId, KeyMaterial, KeyringCommand, KeyringError, MemberStatus, MigrationNotice,
};
use crate::node::request::{Request, RequestError};
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json, with_warning};
use crate::view::View;
use http::StatusCode;
use serde_json::{Value, json as object};
use shoal_types::api::{EncryptionSummary, FailedKeyHolder, Key, KeyCensus};

/// Maximum number of member names in an answer.
const NAMES_MAX: usize = 20;

/// The part of the status about encryption.
pub(crate) fn summary(view: &View) -> EncryptionSummary {
    let keys = view.own_keys();
    EncryptionSummary {
        sealed: !keys.is_empty(),
        primary: keys.first().map(ToString::to_string),
        keys: keys.len(),
        advice: object!(view.status().key_advice),
    }
}

/// Lists the keys of this agent. Shows for each how many live members have it, how many encrypt with it, and
/// which members lack it. Failed members are listed with their last known keys.
pub(crate) fn list(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let own = view.own_keys();
    let live: Vec<(&str, Vec<KeyId>)> = view
        .members()
        .filter(|m| m.member.status.is_live())
        .map(|m| (m.record.name.as_str(), m.record.keys().unwrap_or_default()))
        .collect();
    let keys = own
        .iter()
        .map(|id| {
            let have = live.iter().filter(|(_, keys)| keys.contains(id)).count();
            let used = live.iter().filter(|(_, keys)| keys.first() == Some(id)).count();
            let lack = live.iter().filter(|(_, keys)| !keys.contains(id));
            let missing = lack.map(|(name, _)| (*name).to_owned()).take(NAMES_MAX).collect();
            Key { id: id.to_string(), primary: own.first() == Some(id), have, used, alive: 0, missing }
        })
        .collect();
    let failed = view.members().filter(|m| m.member.status == MemberStatus::Failed).map(|m| {
        let keys: Vec<String> = m.record.keys().iter().flatten().map(ToString::to_string).collect();
        FailedKeyHolder { node: m.record.name.to_string(), keys }
    });
    let census = object!(KeyCensus {
        sealed: !own.is_empty(),
        alive: live.len(),
        keys,
        failed: failed.collect(),
        may_miss_members: !view.is_agent_ready()
    });
    Ok(with_warning(json(&census, call.pretty())?, call.app.keyring_warnings()))
}

pub(crate) async fn install(mut call: Call) -> HandlerResult {
    let body = call.body().await?;
    let value: Value = serde_json::from_slice(&body)
        .map_err(|_| Failure::bad("Request decode failed: expected {\"Key\": \"...\"}"))?;
    let text = value.get("Key").and_then(Value::as_str);
    let text = text.ok_or_else(|| Failure::bad("Missing Key: expected {\"Key\": \"...\"}"))?;
    // The error does not repeat the text, because it may contain most of a key.
    let key =
        KeyMaterial::parse(text).ok_or_else(|| Failure::bad(format!("Invalid Key: expected {KEY_WANT}")))?;
    let id = key.id();
    if call.app.view.load().status().keys.leaked.contains(&id) {
        let text =
            format!("key {id} was replaced because it had leaked: expected a new key from `shoal keygen`");
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    if let Some(member) = member_that_migrated_to(&call.app.view.load(), id) {
        let text = format!(
            "key {id} has replaced this host's key on {member}, and installing it would send the new key \
             encrypted with the old key: expected a restart with key_file and the former_ settings \
             (docs/operations/transitions.md)"
        );
        return Err(Failure::new(StatusCode::CONFLICT, text));
    }
    change(&call, KeyringCommand::Install(key)).await?;
    Ok(with_warning(json(&object!({ "id": id.to_string() }), call.pretty())?, call.app.keyring_warnings()))
}

fn member_that_migrated_to(view: &View, key: KeyId) -> Option<String> {
    let (own, mut live) = (view.own_keys(), view.members().filter(|it| it.member.status.is_live()));
    live.find(|it| MigrationNotice::is_replacement(&it.record, &own, key))
        .map(|it| it.record.name.to_string())
}

pub(crate) async fn use_key(call: Call) -> HandlerResult {
    let id = key_id(&call)?;
    change_or_force(&call, |force| KeyringCommand::Use { id, force }).await
}

pub(crate) async fn remove(call: Call) -> HandlerResult {
    let id = key_id(&call)?;
    change_or_force(&call, |force| KeyringCommand::Remove { id, force }).await
}

/// Tries the change without force first, so that a forced one can warn of what it has overridden.
async fn change_or_force(call: &Call, command: impl Fn(bool) -> KeyringCommand) -> HandlerResult {
    let mut warnings = Vec::new();
    match call.ask(|reply| Request::Keyring(command(false), reply)).await? {
        Err(RequestError::Keyring(
            objection @ (KeyringError::Missing { .. } | KeyringError::InUse { .. }),
        )) if call.query.has("force") => {
            change(call, command(true)).await?;
            warnings.push(format!("forced despite this objection: {objection}"));
        }
        result => result.map_err(refused)?,
    }
    warnings.extend(call.app.keyring_warnings());
    Ok(with_warning(done(), warnings))
}

fn key_id(call: &Call) -> Result<KeyId, Failure> {
    KeyId::parse(&call.id)
        .ok_or_else(|| Failure::bad("Invalid key id: expected eight hex digits, as the list shows"))
}

async fn change(call: &Call, command: KeyringCommand) -> Result<(), Failure> {
    call.ask(|reply| Request::Keyring(command, reply)).await?.map_err(refused)
}
