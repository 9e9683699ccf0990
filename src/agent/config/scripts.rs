//! Controls who may register script checks, which run programs as the agent's user.
//!
//! With `enable_script_checks`, every caller that may register a check over the API can run programs as the
//! agent's user. If every user of the host has access to the API, this needs an explicit additional setting.

use super::{AccessConfig, AgentConfig, ConfigFault, Origin, RawConfig};
use crate::node::CheckRules;
use crate::serve::api::access::Caller;
use crate::serve::api::access::policy::TokenMode;
use std::net::{Ipv4Addr, SocketAddr};

/// The permission bit that lets every user connect to the Unix socket.
const OTHERS_WRITE: u32 = 0o002;

/// The configured permissions.
#[derive(Debug, Clone)]
pub(super) struct ScriptConfig {
    /// Callers of the API may register script checks, and configuration files may define them.
    pub(super) from_callers: bool,
    /// Only configuration files may define script checks.
    pub(super) from_files: bool,
    /// Callers may register script checks even if every user of the host has access to the API.
    pub(super) from_all_users: bool,
    origin: Origin,
}

impl ScriptConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        Ok(Self {
            from_callers: raw.flag("enable_script_checks")?,
            from_files: raw.flag("enable_local_script_checks")?,
            from_all_users: raw.flag("allow_scripts_by_all_users")?,
            origin: raw.origin("enable_script_checks"),
        })
    }

    /// Whether script checks may run: those from files if `from_file` is true, otherwise those from callers
    /// of the API.
    pub(super) const fn allows(&self, from_file: bool) -> bool {
        self.from_callers || (from_file && self.from_files)
    }

    /// Rejects script checks from callers if every user of the host can be a caller.
    pub(super) fn refuse_everybody(
        &self,
        access: &AccessConfig,
        socket_mode: u32,
    ) -> Result<(), ConfigFault> {
        if !self.from_callers || self.from_all_users {
            return Ok(());
        }
        let policy = access.policy();
        let tcp = Caller::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let way = match access.open_places().next() {
            Some((key, place))
                if policy.mode == TokenMode::Ignored && policy.rules.let_register_checks(tcp) =>
            {
                format!(
                    "http_token_file (--http-token-file FILE), since {key} = {place} accepts every user of this host"
                )
            }
            // An unknown caller stands for any user.
            _ if socket_mode & OTHERS_WRITE != 0 && policy.rules.let_register_checks(Caller::Unknown) => {
                format!("a socket_mode without access for all, which {socket_mode:04o} gives")
            }
            _ => return Ok(()),
        };
        Err(ConfigFault::Value {
            origin: self.origin.clone(),
            key: "enable_script_checks".to_owned(),
            value: "true".to_owned(),
            want: format!(
                "{way}; or rules in [access]; or enable_local_script_checks instead, for checks in files only. \
                 Otherwise every user of this host can run programs as the agent's user: to accept that, add \
                 allow_scripts_by_all_users = true (--allow-scripts-by-all-users)"
            ),
        })
    }
}

impl AgentConfig {
    /// How checks are run.
    pub(in crate::agent) const fn check_rules(&self) -> CheckRules {
        CheckRules {
            scripts_from_callers: self.scripts.allows(false),
            scripts_from_files: self.scripts.allows(true),
            udp_needs_answer: self.udp_checks_need_answer,
        }
    }

    /// Checks that `new` is still safe with the current listeners. Listeners and the switch for scripts only
    /// change at a restart, but rules change at once.
    pub(super) fn stays_closed_with(&self, new: &Self) -> Result<(), ConfigFault> {
        let mut reloaded = self.clone();
        reloaded.take_live_parts(new.clone());
        reloaded.scripts.refuse_everybody(&reloaded.access, self.socket_mode)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::file;

    fn refusal(text: &str) -> Option<String> {
        file(text).err().map(|fault| fault.to_string())
    }

    #[test]
    fn script_checks_of_callers_need_consent_if_every_user_has_access() {
        let open = "enable_script_checks = true\nhttp = \"127.0.0.1:8500\"\n";
        let message = refusal(open).expect("every local user could run programs");
        for part in [
            "enable_script_checks = true",
            "--http-token-file",
            "127.0.0.1:8500",
            "--allow-scripts-by-all-users",
        ] {
            assert!(message.contains(part), "{message}");
        }
        assert_eq!(refusal(&format!("{open}allow_scripts_by_all_users = true\n")), None);
        let message = refusal("enable_script_checks = true\nsocket_mode = \"0666\"\n").expect("the same");
        assert!(message.contains("0666"), "{message}");
    }

    #[test]
    fn script_checks_of_callers_are_accepted_if_access_is_restricted() {
        for text in [
            "enable_script_checks = true",
            "enable_script_checks = true\nsocket_mode = \"0660\"",
            "enable_local_script_checks = true\nhttp = \"127.0.0.1:8500\"",
            "http = \"127.0.0.1:8500\"\nsocket_mode = \"0666\"",
            "enable_script_checks = true\nsocket_mode = \"0666\"\n[access]\nadminister = [\"root\"]\n\
             [access.register]\n\"*\" = [\"root\"]",
        ] {
            assert_eq!(refusal(text), None, "{text}");
        }
        let only_services =
            "enable_script_checks = true\nhttp = \"127.0.0.1:8500\"\n[access.register]\n\"*\" = [\"root\"]";
        assert!(refusal(only_services).is_some(), "checks of the node are open");
    }
}
