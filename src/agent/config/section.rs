//! Typed values of one table of the configuration, such as `[[link]]`. An error begins with its key, which leads to its line.

/// A table of the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConfigSection<'a> {
    table: &'a toml::Table,
    /// Whether `OnlyPassing` and `only_passing` are one key.
    any_spelling: bool,
}

impl<'a> ConfigSection<'a> {
    pub(super) const fn new(table: &'a toml::Table) -> Self {
        Self { table, any_spelling: false }
    }

    /// A table whose keys may also be spelled as in Consul's API.
    pub(super) const fn in_any_spelling(table: &'a toml::Table) -> Self {
        Self { table, any_spelling: true }
    }

    fn is_same(self, given: &str, key: &str) -> bool {
        let folded = |key: &str| key.replace('_', "").to_lowercase();
        given == key || (self.any_spelling && folded(given) == folded(key))
    }

    pub(super) fn get(self, key: &str) -> Option<&'a toml::Value> {
        self.table.iter().find(|(given, _)| self.is_same(given, key)).map(|(_, value)| value)
    }

    /// Refuses all keys but these.
    pub(super) fn allow_keys(self, known: &[&str]) -> Result<(), String> {
        match self.table.keys().find(|given| !known.iter().any(|key| self.is_same(given, key))) {
            Some(key) => Err(format!("unknown key {key}: expected {}", known.join(", "))),
            None => Ok(()),
        }
    }

    /// The value of `key`, if it is set. If `read` returns `None`, the error says that `want` was expected.
    pub(super) fn value<T>(
        self,
        key: &str,
        want: &str,
        read: impl FnOnce(&'a toml::Value) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.get(key)
            .map(|value| read(value).ok_or_else(|| format!("{key} = {value}: expected {want}")))
            .transpose()
    }

    /// Like [`Self::value`], for a text.
    pub(super) fn parsed<T>(
        self,
        key: &str,
        want: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        self.value(key, want, |value| value.as_str().and_then(parse))
    }

    pub(super) fn section(self, key: &str) -> Result<Option<Self>, String> {
        self.value(key, "a table", |value| Some(Self { table: value.as_table()?, ..self }))
    }
}

/// A list of texts. A single text stands for a list of one.
pub(super) fn texts(value: &toml::Value) -> Option<Vec<String>> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}
