//! Writes the effective configuration in the format of a configuration file.

use super::{AgentConfig, LogFormat, links, queries, settings, templates};

impl AgentConfig {
    /// Returns every key with its effective value. Reading the result as a file gives the same configuration.
    pub fn to_toml(&self) -> toml::Table {
        let mut table = toml::Table::new();
        let mut put = |key: &str, value: toml::Value| {
            table.insert(key.to_owned(), value);
        };
        put("node", self.node.as_str().into());
        put("cluster", self.cluster.as_str().into());
        put("bind", self.bind.to_string().into());
        if let Some(advertise) = &self.advertise {
            put("advertise", advertise.to_string().into());
        }
        put("join", self.join_texts().into());
        put("socket", self.socket.to_string_lossy().into_owned().into());
        put("socket_mode", format!("{:04o}", self.socket_mode).into());
        if let Some(group) = &self.socket_group {
            put("socket_group", group.name.as_str().into());
        }
        match &self.data_dir {
            Some(dir) => put("data_dir", dir.to_string_lossy().into_owned().into()),
            None => put("no_persist", true.into()),
        }
        if let Some(metrics) = &self.metrics {
            put("metrics", metrics.to_string().into());
        }
        put("profile", self.profile.as_str().into());
        if let Some(file) = &self.key_file {
            put("key_file", file.to_string_lossy().into_owned().into());
        }
        put("allow_plaintext", self.allow_plaintext.into());
        put("exit_after_leave", self.exit_after_leave.into());
        put("on_agent_failure", self.core.on_agent_failure().as_str().into());
        put("withdraw_max", i64::from(self.withdraw_max).into());
        for (key, value) in super::preference::show(self.preference) {
            put(key, value);
        }
        put("udp_checks_need_answer", self.udp_checks_need_answer.into());
        let tags: toml::Table = self.tags.iter().map(|(k, v)| (k.clone(), v.as_str().into())).collect();
        put("tag", tags.into());
        put("log_level", self.log_level.as_str().into());
        let format = match self.log_format {
            LogFormat::Text => "text",
            LogFormat::Json => "json",
        };
        put("log_format", format.into());
        if let Some(transition) = &self.transition {
            transition.show(&mut table);
        }
        self.on_call.show(&mut table);
        self.scripts.show(&mut table);
        self.access.show(&mut table);
        self.dns.show(&mut table);
        settings::show(&self.core, &mut table);
        self.links.show(&mut table);
        queries::show(&self.queries, &mut table);
        templates::show(&self.templates, &mut table);
        table
    }

    /// Returns the same as text. Tables are written inline. Otherwise a setting that is added at the end
    /// would become a tag.
    pub fn to_text(&self) -> String {
        let mut table = self.to_toml();
        let tables =
            [links::KEY, queries::KEY, templates::KEY].into_iter().filter_map(|key| table.remove_entry(key));
        let tables = tables.collect::<toml::Table>();
        let lines = table.iter().map(|(key, value)| format!("{key} = {value}\n"));
        lines.chain([tables.to_string()]).collect()
    }

    /// Returns the keys whose values differ.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let (mine, theirs) = (self.to_toml(), other.to_toml());
        let mut keys: Vec<String> = mine.keys().chain(theirs.keys()).cloned().collect();
        keys.sort_unstable();
        keys.dedup();
        keys.retain(|key| mine.get(key) != theirs.get(key));
        keys
    }
}
