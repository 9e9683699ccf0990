//! The configuration keys of [`Settings`]. Each field has one key with the name of the field. Configuration
//! files and scenario files are read by this list.

use super::{ConfigError, Settings};
use std::time::Duration;

/// The value of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingValue {
    /// The value of a key that is a time.
    Duration(Duration),
    /// The value of a key that is a number.
    Number(u64),
}

macro_rules! keys {
    (durations: $($duration:ident)*; numbers: $($number:ident)*;) => {
        impl Settings {
            /// Every key.
            pub const KEYS: &'static [&'static str] =
                &[$(stringify!($duration),)* $(stringify!($number),)*];

            /// The value of `key`, in the variant that the key takes. `None` if there is no such key.
            pub fn get(&self, key: &str) -> Option<SettingValue> {
                match key {
                    $(stringify!($duration) => Some(SettingValue::Duration(self.$duration)),)*
                    $(stringify!($number) => {
                        Some(SettingValue::Number(u64::try_from(self.$number).unwrap_or(u64::MAX)))
                    })*
                    _ => None,
                }
            }

            /// Replaces the value of `key`. [`Config::new`](super::Config::new) checks whether the settings
            /// fit together.
            ///
            /// # Panics
            /// If there is no such key, or it takes the other variant of `value`; see [`Self::get`].
            pub fn set(&mut self, key: &str, value: SettingValue) -> Result<(), ConfigError> {
                match (key, value) {
                    $((stringify!($duration), SettingValue::Duration(v)) => self.$duration = v,)*
                    $((stringify!($number), SettingValue::Number(v)) => {
                        self.$number = v.try_into().map_err(|_| {
                            // The largest number that fits is out of range too, so its error has the range.
                            let mut largest = Self::lan();
                            largest.$number = !0;
                            let want = super::Config::new(largest).err().map(|error| error.want);
                            let want = want.unwrap_or_else(|| "a smaller number".to_owned());
                            ConfigError { key: stringify!($number), value: v.to_string(), want }
                        })?;
                    })*
                    _ => panic!("{key} is not a setting that takes {value:?}"),
                }
                Ok(())
            }
        }

        // Fails to compile when a field has no key.
        const _: fn(Settings) = |Settings { $($duration: _,)* $($number: _,)* }| ();
    };
}

keys! {
    durations: probe_interval probe_timeout suspicion_min hold_min hold_max check_hold_min check_hold_max reap_after sync_after heal_interval restart_grace verify_max leave_timeout;
    numbers: indirect_probes suspicion_mult suspicion_stretch suspicion_confirmations witnesses health_max
        gossip_fanout gossip_bytes_per_s_max max_datagram_bytes
        max_record_bytes max_entries_per_node max_members max_rumours leave_acks;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_can_be_read_and_replaced() {
        let mut settings = Settings::lan();
        for key in Settings::KEYS {
            let value = match settings.get(key).expect("every key has a value") {
                SettingValue::Duration(d) => SettingValue::Duration(d * 2),
                SettingValue::Number(n) => SettingValue::Number(n + 1),
            };
            settings.set(key, value).expect("it fits");
            assert_eq!(settings.get(key), Some(value), "{key}");
        }
        assert_eq!(settings.get("bind"), None);
    }

    #[test]
    fn a_number_that_does_not_fit_is_refused() {
        let error = Settings::lan().set("suspicion_mult", SettingValue::Number(5_000_000_000));
        assert_eq!(
            error.expect_err("too large").to_string(),
            "suspicion_mult = 5000000000: expected 1 to 100"
        );
    }
}
