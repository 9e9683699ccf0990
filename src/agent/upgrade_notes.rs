//! Finds the changelog's breaks in a configuration, so that `shoal config check` can name them before the restart.
//!
//! Each release replaces these notes. They are about valid configurations whose meaning changes, because the others are
//! errors anyway.

use super::config::AgentConfig;
use crate::model::{ALL_INSTANCES_KEY, PRIORITY_KEY, ServiceRecord, is_loopback};
use crate::serve::api::access::Allowed;
use std::path::Path;

/// The versions from which these notes apply.
const PREVIOUS_VERSIONS: &str = "0.6.";
/// Text that only the previous release's proxy templates have.
const OLD_TEMPLATE_MARKS: [&str; 2] = ["range((11 + best|length)", "timeout connect 700ms"];
/// Text of the nginx template whose guide put `proxy_set_header` into each `location`.
const OLD_NGINX_TEMPLATE_MARK: &str = "zone {{ name|ident }} ";
/// Log targets that no line has any longer.
const OLD_LOG_TARGETS: [&str; 18] = [
    "agent::journal",
    "api::catalog_writes",
    "api::local_writes",
    "api::origin",
    "callers",
    "definition",
    "history",
    "node::check_log",
    "node::commit_queue",
    "node::farewell",
    "node::host_diagnostics",
    "node::join",
    "node::member_log",
    "node::publish",
    "node::send_refusals",
    "node::udp",
    "outbound",
    "pools",
];

/// Whether this binary would upgrade an agent of that version.
pub(super) fn is_previous(version: &str) -> bool {
    version.starts_with(PREVIOUS_VERSIONS) && version != crate::VERSION
}

/// What the upgrade changes for this configuration, each with its step.
pub(super) fn changes(config: &AgentConfig) -> Vec<String> {
    let mut notes = Vec::new();
    let has_other_users = config.socket_group().is_some() || config.socket_mode() & 0o066 != 0;
    let has_listener = config.http().is_some() || config.https().is_some();
    if config.access().policy().rules.administer.is_none() && (has_other_users || has_listener) {
        notes.push(
            "only root and the agent's user can reload or stop the agent, or drain its node; list other accounts that do \
             so in access.administer, together with root and the agent's user"
                .to_owned(),
        );
    }
    let policy = config.access().policy();
    let is_open = |rule: &Allowed| rule.words.iter().any(|word| word == "*");
    if !policy.rules.administer.as_ref().is_none_or(is_open) && !policy.callers.as_ref().is_some_and(is_open)
    {
        notes.push(
            "`shoal monitor` needs the right to list callers; add its users to access.callers".to_owned(),
        );
    }
    if config.keys().is_empty() && !config.allow_plaintext() && !config.join().is_empty() {
        notes.push(
            "without a key, only this user's agents can be members; create a key if others are".to_owned(),
        );
    }
    for definition in &config.definitions().files().services {
        notes.extend(change_of_service(&definition.service, config));
    }
    for directive in config.log_level().split(',') {
        let target = directive.split('=').next().unwrap_or_default().trim();
        let module = target.strip_prefix("shoal::").unwrap_or_default();
        if OLD_LOG_TARGETS.iter().any(|old| module == *old || module.starts_with(&format!("{old}::"))) {
            notes
                .push(format!("log_level names {target}, which has moved; the changelog has the new target"));
        }
    }
    notes
}

fn change_of_service(service: &ServiceRecord, config: &AgentConfig) -> Option<String> {
    let id = &service.id;
    if is_loopback(&service.address) && !config.bind().is_loopback() {
        return Some(format!("{id} has the address {}, so only this host gets it", service.address));
    }
    let is_standby = service.meta.get(PRIORITY_KEY).is_some_and(|priority| priority != "0");
    if is_standby && !service.meta.contains_key(ALL_INSTANCES_KEY) {
        return Some(format!(
            "Consul's clients get the standby {id} only after a failover; select it by a tag if they need it sooner"
        ));
    }
    None
}

/// A warning if `path` is a copy of one of the previous release's templates, which are harmful with any version.
pub fn old_template(path: &Path) -> Option<String> {
    // Reading a pipe would take the template away from the renderer.
    if !path.is_file() {
        return None;
    }
    let (_, text) = crate::node::files::read_input(path, 1 << 20).ok()?;
    let problem = if OLD_TEMPLATE_MARKS.iter().any(|mark| text.contains(mark)) {
        "is from 0.6.0, and can repeat a request many times or send it to a standby"
    } else if text.contains(OLD_NGINX_TEMPLATE_MARK) {
        "is from 0.7.0 or earlier, and 0.7.0's lines for a `location` can let clients forge their address"
    } else {
        return None;
    };
    Some(format!("template {} {problem}; replace it as the changelog says", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::AgentArgs;

    fn changes_in(text: &str) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("shoal.toml");
        std::fs::write(&file, text).unwrap();
        let args = AgentArgs { config_files: vec![file], no_persist: true, ..AgentArgs::default() };
        changes(&AgentConfig::load(&args).unwrap())
    }

    #[test]
    fn each_change_is_named_only_where_it_applies() {
        let remote = "bind = '10.0.0.1'\nallow_plaintext = true\n";
        let service = "[[service]]\nname = 'db'\n";
        for (affected, unaffected, expected) in [
            ("socket_mode = '0660'", "socket_mode = '0660'\naccess.administer = ['*']", "access.administer"),
            (
                "access.administer = ['root']",
                "access = { administer = ['root'], callers = ['*'] }",
                "shoal monitor",
            ),
            ("join = ['127.0.0.1:1']", "join = ['127.0.0.1:1']\nallow_plaintext = true", "without a key"),
            (
                "log_level = 'info,shoal::node::join=debug'",
                "log_level = 'shoal::node::joining=debug'",
                "moved",
            ),
            (&format!("{service}priority = 1"), &format!("{service}priority = 0"), "standby db"),
            (
                &format!("{remote}{service}address = 'localhost'"),
                &format!("{service}address = 'localhost'"),
                "only this host",
            ),
        ] {
            let notes = changes_in(affected);
            assert!(notes.len() == 1 && notes[0].contains(expected), "{affected}: {notes:?}");
            assert_eq!(changes_in(unaffected), [""; 0], "{unaffected}");
        }
    }

    #[test]
    fn old_template_is_recognised_and_the_shipped_ones_are_not() {
        let old = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&old, "backend web\n    timeout connect 700ms\n").unwrap();
        assert!(old_template(old.path()).unwrap().contains("is from 0.6.0"));
        std::fs::write(&old, "upstream web {\n    zone {{ name|ident }} 1024k;\n}\n").unwrap();
        assert!(old_template(old.path()).unwrap().contains("is from 0.7.0"));
        for name in ["nginx-upstreams.conf.j2", "haproxy-backends.cfg.j2", "haproxy.cfg.j2"] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/examples").join(name);
            assert!(path.is_file() && old_template(&path).is_none(), "{name}");
        }
    }
}
