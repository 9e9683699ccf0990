//! Protected services: which keys may publish which names, as in SSH's `authorized_keys`.
//!
//! Rules come only from local configuration. Owners [sign](crate::wire::signature) their instances, and readers hide the others
//! between the catalog and the view. The catalog keeps and relays everything, so digests agree whatever each agent's rules are.

use super::{KeyMaterial, ServiceName, is_hidden};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

const PUBLIC_PREFIX: &str = "ed25519:";
/// Keeps the gossip key, which every member has, from being used as a service key by mistake.
const PRIVATE_PREFIX: &str = "ed25519-private:";
/// Templates read what follows one of these as a filter or a cluster.
pub const SUFFIX_MARKS: [char; 4] = ['?', '@', '~', '|'];

/// The y coordinates of the points of order 1, 2, 4 and 8, with both encodings of 0 and 1 (Chalkias et al. 2020, "Taming the many
/// EdDSAs"). Anybody can sign for such a key, and 64 zeros, a natural placeholder, are one.
const SMALL_ORDER: [&str; 7] = [
    "0000000000000000000000000000000000000000000000000000000000000000",
    "0100000000000000000000000000000000000000000000000000000000000000",
    "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05",
    "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a",
    "ecffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "edffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
    "eeffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff7f",
];

/// The public half of a service key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServicePublicKey(pub(crate) [u8; 32]);

impl ServicePublicKey {
    fn parse(text: &str) -> Option<Self> {
        Self::from_hex(text.trim().strip_prefix(PUBLIC_PREFIX)?)
    }

    fn from_hex(text: &str) -> Option<Self> {
        let digits = text.chars().map(|digit| digit.to_digit(16));
        let digits: [u32; 64] = digits.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        Some(Self(std::array::from_fn(|at| (digits[2 * at] << 4 | digits[2 * at + 1]) as u8)))
    }

    /// Whether signatures for it need no secret.
    pub(crate) fn has_small_order(mut self) -> bool {
        static POINTS: LazyLock<[Option<ServicePublicKey>; 7]> =
            LazyLock::new(|| SMALL_ORDER.map(ServicePublicKey::from_hex));
        // The last bit is the sign of x.
        self.0[31] &= 0x7f;
        POINTS.contains(&Some(self))
    }

    /// Shows a key, or its first bytes.
    pub(crate) fn show(bytes: &[u8]) -> String {
        bytes.iter().fold(PUBLIC_PREFIX.to_owned(), |text, byte| format!("{text}{byte:02x}"))
    }
}

impl fmt::Display for ServicePublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Self::show(&self.0))
    }
}

/// A key that signs instances. `Debug` prints only its public half.
#[derive(Debug, Clone)]
pub struct ServiceKey(pub(crate) Arc<Ed25519KeyPair>);

impl ServiceKey {
    /// The line of a key file for these unpredictable bytes.
    pub fn line_of(seed: [u8; 32]) -> String {
        format!("{PRIVATE_PREFIX}{}", KeyMaterial::from_bytes(seed).to_base64())
    }

    /// Reads such a line.
    pub fn parse(line: &str) -> Option<Self> {
        let seed = KeyMaterial::parse(line.trim().strip_prefix(PRIVATE_PREFIX)?)?;
        Some(Self(Arc::new(Ed25519KeyPair::from_seed_unchecked(seed.bytes()).ok()?)))
    }

    /// What rules list.
    pub fn public(&self) -> ServicePublicKey {
        ServicePublicKey(self.0.public_key().as_ref().try_into().expect("an Ed25519 key has 32 bytes"))
    }
}

impl PartialEq for ServiceKey {
    fn eq(&self, other: &Self) -> bool {
        self.public() == other.public()
    }
}

impl Eq for ServiceKey {}

/// One `[[protect]]` table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtectRule {
    /// Lower-case names, or prefixes followed by `*`.
    pub services: Vec<String>,
    /// The keys that may sign them.
    pub keys: Vec<ServicePublicKey>,
    /// Without it, other instances are only reported.
    pub enforce: bool,
    /// Whether to return instances in linked clusters, which nobody can verify. `None` hides them too, but counts as an oversight.
    pub trust_links: Option<bool>,
}

/// The rules and service keys of one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Protection {
    rules: Vec<ProtectRule>,
    /// The position of each pattern's rule.
    by_pattern: BTreeMap<String, usize>,
    longest_pattern: usize,
    keys: Vec<ServiceKey>,
}

impl Protection {
    /// Has no rule yet. Of several keys that may sign an instance, the first does.
    pub const fn new(keys: Vec<ServiceKey>) -> Self {
        Self { rules: Vec::new(), by_pattern: BTreeMap::new(), longest_pattern: 0, keys }
    }

    /// The error begins with `services` or `keys`. It never repeats a key, which may be a private one.
    pub fn add_rule(
        &mut self,
        services: &[String],
        keys: &[String],
        enforce: bool,
        trust_links: Option<bool>,
    ) -> Result<(), String> {
        let services: Vec<String> = services.iter().map(|pattern| pattern.to_lowercase()).collect();
        if services.is_empty() {
            return Err("services = []: expected at least one name".to_owned());
        }
        for pattern in &services {
            let name = pattern.trim_suffix('*');
            if ServiceName::new(pattern).is_err()
                || name.contains(['.', '*', ',', ' '])
                || name.contains(SUFFIX_MARKS)
            {
                return Err(format!(
                    "services has {pattern:?}: expected a name, or a prefix followed by *, without spaces or any of \
                     .,?@~| (a name with dots is protected by its last part)"
                ));
            }
            if self.by_pattern.contains_key(pattern) {
                return Err(format!(
                    "services has {pattern:?}, and so has an earlier rule: expected one rule with all its keys"
                ));
            }
        }
        let parse = |(text, number): (&String, usize)| {
            ServicePublicKey::parse(text).ok_or_else(|| {
                let found = if text.contains(PRIVATE_PREFIX) { "a private key" } else { "invalid" };
                format!(
                    "keys: item {number} is {found}: expected {PUBLIC_PREFIX} and 64 hex digits, as `shoal protect \
                     keygen` prints them"
                )
            })
        };
        let keys = keys.iter().zip(1..).map(parse).collect::<Result<_, _>>()?;
        for pattern in &services {
            self.by_pattern.insert(pattern.clone(), self.rules.len());
            self.longest_pattern = self.longest_pattern.max(pattern.len());
        }
        self.rules.push(ProtectRule { services, keys, enforce, trust_links });
        Ok(())
    }

    /// Why rules cannot work as they are written. Releases have accepted such rules, so these are no errors.
    pub fn defects(&self) -> Vec<String> {
        let mut defects = Vec::new();
        for rule in &self.rules {
            for pattern in &rule.services {
                if let Some(found) = pattern.chars().find(|c| is_hidden(*c) || c.is_whitespace()) {
                    defects.push(format!(
                        "the name \"{}\" has the invisible character U+{:04X}, so it does not protect what it seems to: \
                         expected the name as you would type it",
                        pattern.escape_default(),
                        u32::from(found)
                    ));
                }
            }
            for key in rule.keys.iter().filter(|key| key.has_small_order()) {
                defects.push(format!(
                    "anybody could sign for the key {key} of {:?}, so it matches no signature: expected a key from \
                     `shoal protect keygen`",
                    rule.services[0]
                ));
            }
        }
        defects
    }

    /// In the order of the configuration.
    pub fn rules(&self) -> &[ProtectRule] {
        &self.rules
    }

    /// This host's own keys.
    pub fn keys(&self) -> &[ServiceKey] {
        &self.keys
    }

    /// The rules of all services for which a lookup could return an instance with this name. A service named `primary.db` or
    /// `db|passing` answers lookups that mean `db`, so the last label counts, with and without each suffix.
    pub fn rules_for(&self, name: &str) -> Vec<&ProtectRule> {
        if self.rules.is_empty() {
            return Vec::new();
        }
        let name = name.to_lowercase();
        let ends = name.match_indices(SUFFIX_MARKS).map(|(at, _)| at).chain([name.len()]);
        ends.filter_map(|end| self.rule_of_label(name[..end].rsplit('.').next()?)).collect()
    }

    /// The exact name wins, and then the longest prefix.
    fn rule_of_label(&self, label: &str) -> Option<&ProtectRule> {
        let exact = if label.ends_with('*') { None } else { self.by_pattern.get(label) };
        // A lookup's name can be far longer than any pattern.
        let mut prefixes =
            (0..=label.len().min(self.longest_pattern)).rev().filter_map(|end| label.get(..end));
        let position =
            exact.or_else(|| prefixes.find_map(|prefix| self.by_pattern.get(&format!("{prefix}*"))))?;
        Some(&self.rules[*position])
    }

    /// The keys that may sign an instance with this name. `None` if it is not protected.
    pub fn allowed_keys(&self, name: &str) -> Option<Vec<ServicePublicKey>> {
        let rules = self.rules_for(name);
        let keys = rules.first()?.keys.iter().copied();
        Some(keys.filter(|key| rules.iter().all(|rule| rule.keys.contains(key))).collect())
    }

    /// The key with which this host signs an instance with this name.
    pub fn signer_for(&self, name: &str) -> Option<&ServiceKey> {
        let allowed = self.allowed_keys(name)?;
        self.keys.iter().find(|key| allowed.contains(&key.public()))
    }

    /// Whether instances without a valid signature are hidden.
    pub fn enforces(&self, name: &str) -> bool {
        self.rules_for(name).iter().any(|rule| rule.enforce)
    }

    /// Whether that is so for any name.
    pub fn enforces_any(&self) -> bool {
        self.rules.iter().any(|rule| rule.enforce)
    }

    /// Whether instances in linked clusters are hidden.
    pub fn hides_linked(&self, name: &str) -> bool {
        self.rules_for(name).iter().any(|rule| rule.enforce && rule.trust_links != Some(true))
    }

    /// Explains that the name is protected, if this host cannot sign it.
    pub fn missing_key(&self, name: &str) -> Option<String> {
        if self.signer_for(name).is_some() {
            return None;
        }
        let keys: Vec<String> = self.allowed_keys(name)?.iter().map(ToString::to_string).collect();
        Some(format!(
            "service {name:?} is protected, and this host cannot sign it: expected service_key_files to have one of the \
             keys [{}]",
            keys.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_rule_covers_every_name_that_can_answer_for_a_service() {
        let keys = [1, 2, 3]
            .map(|seed| ServiceKey::parse(&ServiceKey::line_of([seed; 32])).expect("valid").public());
        let mut protection = Protection::default();
        for (pattern, key) in ["Kafka", "kafka-*", "ka*"].into_iter().zip(keys) {
            protection.add_rule(&[pattern.to_owned()], &[key.to_string()], true, None).expect("valid");
        }
        for name in ["kafka", "\u{212a}AFKA", "primary.kafka", "kafka~a.b", "a|b.kafka"] {
            assert_eq!(protection.allowed_keys(name), Some(vec![keys[0]]), "{name}");
        }
        assert_eq!(protection.allowed_keys("kafka-ui"), Some(vec![keys[1]]));
        assert_eq!(protection.allowed_keys("kafka|passing"), Some(Vec::new()), "two rules apply");
        assert_eq!(protection.allowed_keys("kafka.web"), None);
    }

    proptest::proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn index_finds_the_same_rule_as_a_search_of_all_patterns(
            patterns in proptest::collection::btree_set("[aé]{1,3}|[aé]{0,3}\\*", 1..8),
            label in "[aé*]{0,4}",
        ) {
            let mut protection = Protection::default();
            for pattern in &patterns {
                protection.add_rule(std::slice::from_ref(pattern), &[], true, None).expect("valid");
            }
            let matching = patterns.iter().filter(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => label.starts_with(prefix),
                None => label == **pattern,
            });
            let expected = matching.max_by_key(|pattern| (!pattern.ends_with('*'), pattern.len()));
            assert_eq!(protection.rule_of_label(&label).map(|rule| &rule.services[0]), expected);
        }
    }

    /// With the neutral element as `R` and 0 as `S`, a signature is valid for one in eight messages or more.
    #[test]
    fn keys_of_small_order_are_those_for_which_a_constant_signature_passes() {
        use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
        let signature: [u8; 64] = std::array::from_fn(|at| u8::from(at == 0));
        let is_forged = |key: ServicePublicKey| {
            (0..=u8::MAX)
                .any(|message| UnparsedPublicKey::new(&ED25519, key.0).verify(&[message], &signature).is_ok())
        };
        for (index, text) in SMALL_ORDER.into_iter().enumerate() {
            let mut key = ServicePublicKey::from_hex(text).expect("valid");
            assert!(key.has_small_order(), "{key}");
            // The last two are not canonical, and a library may reject them by itself.
            assert!(index >= 5 || is_forged(key), "{key}");
            key.0[31] |= 0x80;
            assert!(key.has_small_order(), "{key}");
        }
        let real = ServiceKey::parse(&ServiceKey::line_of([1; 32])).expect("valid").public();
        assert!(!real.has_small_order() && !is_forged(real));
    }

    #[test]
    fn rule_that_cannot_work_is_accepted_with_a_defect() {
        let (placeholder, real) =
            (format!("ed25519:{}", "0".repeat(64)), format!("ed25519:{}", "3".repeat(64)));
        for (name, key, expected) in [
            ("db\u{a0}", &real, Some("U+00A0")),
            ("\u{feff}db", &real, Some("U+FEFF")),
            ("d\u{200b}b*", &real, Some("U+200B")),
            ("db", &placeholder, Some("anybody could sign")),
            ("dä-*", &real, None),
        ] {
            let mut protection = Protection::default();
            protection
                .add_rule(&[name.to_owned()], std::slice::from_ref(key), true, None)
                .expect("is accepted");
            let defects = protection.defects();
            assert_eq!(defects.len(), usize::from(expected.is_some()), "{name:?}");
            assert!(expected.is_none_or(|text| defects[0].contains(text)), "{defects:?}");
        }
    }

    #[test]
    fn private_key_appears_in_no_error_or_debug_output() {
        let line = ServiceKey::line_of([7; 32]);
        let mut protection = Protection::new(vec![ServiceKey::parse(&line).expect("valid")]);
        let error = protection.add_rule(&["db".to_owned()], &[line], true, None).expect_err("is private");
        let shown = format!("{error} {protection:?}");
        assert!(["BwcH", "070707", "7, 7, 7"].iter().all(|secret| !shown.contains(secret)), "{shown}");
    }
}
