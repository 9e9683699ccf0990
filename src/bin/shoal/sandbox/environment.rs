//! The environment of a host's applications: what they inherit, and the variables that `env` adds.
//!
//! A value may be a password, so only `${NAME}`, `$PATH`, `$HOME` and the sandbox's own variables are expanded. Whatever looks
//! like one of those but cannot be expanded is an error, because all hosts would otherwise share a directory of that literal name.

use anyhow::{Context as _, bail};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

/// Whether applications must not inherit the variable, because it would lead them to a real cluster.
pub(super) fn is_scrubbed(name: &OsStr) -> bool {
    ["SHOAL_", "CONSUL_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
}

/// This process's `PATH`, followed by the directory of this program.
pub(super) fn search_path() -> anyhow::Result<OsString> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let own = std::env::current_exe()?.parent().map(ToOwned::to_owned);
    Ok(std::env::join_paths(std::env::split_paths(&path).chain(own))?)
}

/// The variables that one host's `env` can refer to.
pub(super) struct HostVariables {
    inherited: BTreeMap<String, String>,
    /// The sandbox's own, which `env` cannot override.
    own: BTreeMap<String, String>,
    /// Not expanded yet.
    wanted: BTreeMap<String, String>,
}

impl HostVariables {
    /// The last of several `wanted` values with one name applies.
    pub(super) fn new(own: BTreeMap<String, String>, wanted: &[(String, String)]) -> anyhow::Result<Self> {
        let all = std::env::vars_os()
            .filter(|(name, _)| !is_scrubbed(name))
            .chain([("PATH".into(), search_path()?)]);
        let text = |text: OsString| text.to_string_lossy().into_owned();
        let inherited = all.map(|(name, value)| (text(name), text(value))).collect();
        Ok(Self { inherited, own, wanted: wanted.iter().cloned().collect() })
    }

    /// Returns all that the host adds to the inherited environment.
    pub(super) fn expand(self) -> anyhow::Result<BTreeMap<String, String>> {
        let mut added = BTreeMap::new();
        for name in self.wanted.keys() {
            added.insert(name.clone(), self.value_of(name, &[]).with_context(|| format!("env {name}"))?);
        }
        added.extend(self.own);
        Ok(added)
    }

    /// `outer` lists the variables whose values are being expanded, with the innermost last.
    fn value_of(&self, name: &str, outer: &[&str]) -> anyhow::Result<String> {
        if let Some(value) = self.own.get(name) {
            return Ok(value.clone());
        }
        match self.wanted.get(name) {
            Some(text) if !outer.contains(&name) => self.substitute(text, &[outer, &[name]].concat()),
            Some(_) if outer.last() != Some(&name) => {
                bail!("${{{name}}} depends on itself: expected no cycle")
            }
            Some(_) | None => self.inherited.get(name).cloned().with_context(|| {
                format!("${{{name}}} is not set: expected a variable of the host, or $${{ for a literal ${{")
            }),
        }
    }

    fn substitute(&self, mut text: &str, outer: &[&str]) -> anyhow::Result<String> {
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            result.push_str(before);
            let (bare, after_bare) = split_name(after);
            let (braced, after_braced) = after.strip_prefix('{').map(split_name).unwrap_or_default();
            text = if let Some(rest) = after.strip_prefix("${") {
                result.push_str("${");
                rest
            } else if !braced.is_empty()
                && let Some(rest) = after_braced.strip_prefix('}')
            {
                result.push_str(&self.value_of(braced, outer)?);
                rest
            } else if !braced.is_empty()
                && [":-", ":=", ":?", ":+"].iter().any(|mark| after_braced.starts_with(mark))
            {
                bail!("${{{braced} has a modifier: expected ${{{braced}}}, or $${{ for a literal ${{")
            } else if ["PATH", "HOME"].contains(&bare)
                || bare.starts_with("SANDBOX_")
                || self.own.contains_key(bare)
            {
                result.push_str(&self.value_of(bare, outer)?);
                after_bare
            } else {
                result.push('$');
                after
            };
        }
        Ok(result + text)
    }
}

/// Splits off the name of a variable, as a shell reads it.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|next: char| !next.is_ascii_alphanumeric() && next != '_').unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn expand(wanted: &[(&str, &str)]) -> anyhow::Result<BTreeMap<String, String>> {
        let map =
            |pairs: &[(&str, &str)]| pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let inherited = map(&[("PATH", "/bin"), ("HOME", "/home"), ("USER", "$HOME")]);
        HostVariables { inherited, own: map(&[("SANDBOX_DISK", "/disk")]), wanted: map(wanted) }.expand()
    }

    #[test]
    fn only_braces_and_well_known_names_are_expanded() {
        for (text, expected) in [
            ("${SANDBOX_DISK}/a:$SANDBOX_DISK/b", "/disk/a:/disk/b"),
            ("$HOME:$PATH:${USER}", "/home:/bin:$HOME"),
            ("pa$$word$USER$1$HOMER${}${1}${a$", "pa$$word$USER$1$HOMER${}${1}${a$"),
            ("${server.port} ${env:USER}", "${server.port} ${env:USER}"),
            ("$${USER}", "${USER}"),
        ] {
            assert_eq!(expand(&[("A", text)]).unwrap()["A"], expected);
        }
    }

    #[test]
    fn variable_refers_to_the_others_and_to_its_own_inherited_value() {
        let added =
            expand(&[("CACHE", "$HOME/cache"), ("HOME", "$SANDBOX_DISK"), ("PATH", "bin:$PATH")]).unwrap();
        assert_eq!([&added["CACHE"], &added["PATH"]], ["/disk/cache", "bin:/bin"]);
    }

    #[test]
    fn error_names_what_cannot_be_expanded() {
        for (text, cause) in [
            ("${UNSET}", "${UNSET} is not set"),
            ("$SANDBOX_DISK_old", "${SANDBOX_DISK_old} is not set"),
            ("${HOME:-/}", "${HOME has a modifier"),
            ("${B}", "${A} depends on itself"),
        ] {
            let error = format!("{:#}", expand(&[("A", text), ("B", "${A}")]).unwrap_err());
            assert!(error.starts_with("env A: ") && error.contains(cause), "{error}");
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn password_without_braces_stays_as_it_is(password in "[$a-zA-Z0-9_}é]{0,12}") {
            prop_assume!(!password.contains("$PATH") && !password.contains("$HOME"));
            prop_assert_eq!(&expand(&[("A", &password)]).unwrap()["A"], &password);
        }

        #[test]
        fn any_text_is_expanded_or_refused_by_name(texts in prop::array::uniform2("(\\$|\\$\\{|\\}|A|B|PATH|SANDBOX_|:-|1|é){0,10}")) {
            match expand(&[("A", &texts[0]), ("B", &texts[1])]) {
                Ok(added) => prop_assert!(texts[0].contains('$') || added["A"] == texts[0]),
                Err(error) => prop_assert!(["env A", "env B"].contains(&error.to_string().as_str())),
            }
        }
    }
}
