//! Evaluates the address templates of go-sockaddr, such as `{{ GetPrivateIP }}`.
//!
//! A template is a pipeline that filters and sorts the addresses of a host. Shoal's rules look similar but choose
//! differently: `private` has fewer networks, and prefers an interface's first address to the one in its largest network. So
//! the only way to tell whether a rule can replace a template is to evaluate both.

use regex::Regex;
use shoal::host::subnet::Subnet;
use std::cmp::Ordering;
use std::net::IpAddr;

const RFC_1918: &str = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";
const RFC_6598: &str = "100.64.0.0/10";
/// The other networks of RFC 6890 that routers forward. go-sockaddr has all of 2001::/16, where the RFC has a /23.
const OTHER_SPECIAL: &str = "192.88.99.0/24 198.18.0.0/15 64:ff9b::/96 100::/64 2001::/16 2002::/16 fc00::/7";
/// The networks of RFC 6890 that routers do not forward.
const NOT_FORWARDED: &str = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 \
                             203.0.113.0/24 240.0.0.0/4 ::1/128 2001:db8::/32 2001:10::/28 fe80::/10";

/// An address of the host, with what templates can ask about it.
#[derive(Debug, Clone)]
pub(super) struct HostAddress {
    pub(super) interface: String,
    pub(super) ip: IpAddr,
    pub(super) prefix_bits: u8,
    pub(super) is_up: bool,
    pub(super) has_default_route: bool,
}

impl HostAddress {
    /// Whether its whole subnet is in one of these networks, which spaces or `|` separate.
    pub(super) fn is_in(&self, networks: &str) -> bool {
        networks
            .split([' ', '|'])
            .filter_map(parse_network)
            .any(|(network, bits)| self.prefix_bits >= bits && Subnet { ip: network, bits }.contains(self.ip))
    }

    fn is_special(&self) -> bool {
        [RFC_1918, RFC_6598, OTHER_SPECIAL, NOT_FORWARDED].iter().any(|networks| self.is_in(networks))
    }

    /// `None` for a selector that is not implemented.
    fn matches(&self, selector: &str, value: &str) -> Option<bool> {
        Some(match (selector.to_lowercase().as_str(), value.to_lowercase().as_str()) {
            ("name", _) => Regex::new(value).ok()?.is_match(&self.interface),
            ("network", _) if value.split('|').all(|network| parse_network(network).is_some()) => {
                self.is_in(value)
            }
            ("size", bits) => bits.parse::<u8>().ok()? == self.prefix_bits,
            ("type", "ip") => true,
            ("type", "ipv4") => self.ip.is_ipv4(),
            ("type", "ipv6") => self.ip.is_ipv6(),
            ("rfc", "1918") => self.is_in(RFC_1918),
            ("rfc", "6598") => self.is_in(RFC_6598),
            ("rfc", "6890") => self.is_special(),
            ("flag" | "flags", flags) => {
                let mut has_all = true;
                for flag in flags.split('|') {
                    has_all &= match flag {
                        "up" => self.is_up,
                        "loopback" => self.ip.is_loopback(),
                        "forwardable" => !self.is_in(NOT_FORWARDED),
                        _ => return None,
                    };
                }
                has_all
            }
            _ => return None,
        })
    }

    /// Compares by keys such as `default,-size`. Sizes and addresses of different IP versions count as equal.
    fn compare(&self, other: &Self, keys: &str) -> Option<Ordering> {
        let mut result = Ordering::Equal;
        for key in keys.split(',').map(str::trim) {
            let order = match key.trim_start_matches(['+', '-']) {
                "default" => other.has_default_route.cmp(&self.has_default_route),
                "type" => self.ip.is_ipv6().cmp(&other.ip.is_ipv6()),
                "name" => self.interface.cmp(&other.interface),
                "size" | "address" if self.ip.is_ipv6() != other.ip.is_ipv6() => Ordering::Equal,
                "size" => self.prefix_bits.cmp(&other.prefix_bits),
                "address" => self.ip.cmp(&other.ip),
                _ => return None,
            };
            result = result.then(if key.starts_with('-') { order.reverse() } else { order });
        }
        Some(result)
    }
}

fn parse_network(text: &str) -> Option<(IpAddr, u8)> {
    let (ip, bits) = text.split_once('/')?;
    let (ip, bits): (IpAddr, u8) = (ip.parse().ok()?, bits.parse().ok()?);
    (bits <= if ip.is_ipv4() { 32 } else { 128 }).then_some((ip, bits))
}

/// What a template selects.
#[derive(Debug)]
pub(super) struct TemplateResult {
    pub(super) addresses: Vec<HostAddress>,
    /// The rule of Shoal that resembles the template most.
    pub(super) similar_rule: Option<String>,
    /// Whether the template chose among addresses of equal rank. Go does not define the order of those.
    pub(super) is_arbitrary: bool,
    sort_keys: Option<String>,
}

impl TemplateResult {
    /// Returns `None` unless `template` is one pipeline of the functions that are implemented here.
    pub(super) fn evaluate(template: &str, host: &[HostAddress]) -> Option<Self> {
        let pipeline = template.strip_circumfix("{{", "}}")?.trim_matches('-');
        let mut result =
            Self { addresses: host.to_vec(), similar_rule: None, is_arbitrary: false, sort_keys: None };
        for stage in stages(pipeline)? {
            result.apply(&stage.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        Some(result)
    }

    fn apply(&mut self, stage: &[&str]) -> Option<()> {
        match *stage {
            ["GetAllInterfaces"] | ["join", "address", " "] => {}
            ["GetDefaultInterfaces"] => self.addresses.retain(|address| address.has_default_route),
            ["GetPrivateInterfaces"] => {
                self.filter("flags", "forwardable|up", true)?;
                self.sort("default,type,size")?;
                self.addresses.retain(HostAddress::is_special);
                self.similar_rule = Some("private".to_owned());
            }
            ["GetPublicInterfaces"] => {
                self.filter("flags", "forwardable|up", true)?;
                self.sort("default,type,size")?;
                self.addresses.retain(|address| !address.is_special());
            }
            ["GetPrivateIP"] => {
                self.apply(&["GetPrivateInterfaces"])?;
                self.limit(1);
            }
            ["GetPublicIP"] => {
                self.apply(&["GetPublicInterfaces"])?;
                self.limit(1);
            }
            [function @ ("GetPrivateIPs" | "GetPublicIPs")] => {
                self.filter("flags", "forwardable", true)?;
                self.filter("rfc", "6890", function == "GetPrivateIPs")?;
                self.sort("type,size")?;
            }
            ["GetInterfaceIPs", name] => {
                self.apply(&["include", "name", name])?;
                self.sort("type,size")?;
            }
            ["GetInterfaceIP", name] => {
                self.filter("flags", "forwardable", true)?;
                self.apply(&["GetInterfaceIPs", name])?;
                self.limit(1);
            }
            ["include", selector, value] => {
                self.filter(selector, value, true)?;
                if matches!(selector, "name" | "network") {
                    self.similar_rule = Some(value.trim_start_matches('^').trim_end_matches('$').to_owned());
                }
            }
            ["exclude", selector, value] => self.filter(selector, value, false)?,
            ["sort", keys] => self.sort(keys)?,
            ["limit", count] => self.limit(count.parse().ok()?),
            ["attr", "address"] => self.limit(1),
            _ => return None,
        }
        Some(())
    }

    fn filter(&mut self, selector: &str, value: &str, is_included: bool) -> Option<()> {
        for address in std::mem::take(&mut self.addresses) {
            if address.matches(selector, value)? == is_included {
                self.addresses.push(address);
            }
        }
        Some(())
    }

    /// An insertion sort, as in Go for short lists. The standard library may panic, because the order is not total.
    fn sort(&mut self, keys: &str) -> Option<()> {
        for mut at in 1..self.addresses.len() {
            while at > 0 && self.addresses[at].compare(&self.addresses[at - 1], keys)?.is_lt() {
                self.addresses.swap(at, at - 1);
                at -= 1;
            }
        }
        self.sort_keys = Some(keys.to_owned());
        Some(())
    }

    fn limit(&mut self, count: usize) {
        let dropped = self.addresses.split_off(count.min(self.addresses.len()));
        if let (Some(keys), Some(last)) = (&self.sort_keys, self.addresses.last()) {
            self.is_arbitrary |=
                dropped.iter().any(|other| last.compare(other, keys) == Some(Ordering::Equal));
        }
    }
}

/// The words of each stage, without their quotes.
fn stages(pipeline: &str) -> Option<Vec<Vec<String>>> {
    let token = Regex::new(r#""(?:[^"\\]|\\.)*"|`[^`]*`|\||[^\s|]+"#).expect("the expression is valid");
    let tokens: Vec<&str> = token.find_iter(pipeline).map(|found| found.as_str()).collect();
    let unquote = |word: &&str| {
        if word.starts_with('"') {
            serde_json::from_str(word).ok()
        } else {
            Some(word.trim_matches('`').to_owned())
        }
    };
    tokens.split(|token| *token == "|").map(|words| words.iter().map(unquote).collect()).collect()
}
