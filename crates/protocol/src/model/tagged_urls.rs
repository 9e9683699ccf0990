//! Tagged addresses that are URLs, such as Kratos' `grpc://10.0.0.1:9000?isSecure=false`.
//!
//! Agents hide an instance whose [`ServiceRecord::tagged_addresses`] hold anything but hosts. So the URLs are in an
//! extension field.

use super::{Extensions, Port, ServiceRecord, TaggedAddress, is_line, service_field};
use std::collections::BTreeMap;

/// Whether `text` has a scheme and only the characters of RFC 3986, which keeps it one word wherever it is written.
pub fn is_url(text: &str) -> bool {
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
    };
    text.split_once("://").is_some_and(|(scheme, rest)| is_scheme(scheme) && !rest.is_empty())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~:/?#[]@!$&'()*+,;=%".contains(&b))
}

/// Reads the URLs of a service by tag. Skips invalid ones.
pub fn tagged_urls(extensions: &Extensions) -> BTreeMap<String, TaggedAddress> {
    let text = extensions.get(&service_field::URLS).and_then(|bytes| std::str::from_utf8(bytes).ok());
    let read = |line: &str| {
        let (url, rest) = line.split_once(' ')?;
        let (port, tag) = rest.split_once(' ')?;
        let tagged = TaggedAddress { address: url.to_owned(), port: port.parse::<Port>().ok()? };
        (is_url(url) && is_line(tag)).then(|| (tag.to_owned(), tagged))
    };
    text.into_iter().flat_map(str::lines).filter_map(read).collect()
}

impl ServiceRecord {
    /// Moves the URLs among the tagged addresses into their extension field, replacing what that held.
    pub fn separate_tagged_urls(&mut self) {
        let mut text = String::new();
        self.tagged_addresses.retain(|tag, TaggedAddress { address, port }| {
            let is_moved = is_url(address) && is_line(tag);
            text.extend(is_moved.then(|| format!("{address} {port} {tag}\n")));
            !is_moved
        });
        if text.is_empty() {
            self.extensions.remove(&service_field::URLS);
        } else {
            self.extensions.insert(service_field::URLS, text.into_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{InstanceId, ServiceName};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn every_tagged_address_is_kept_or_refused(
            given in prop::collection::btree_map("[a-z ä\n]{0,4}", ("(grpc://|://)?[a-z.?= \n\"]{0,6}", any::<u16>()), 0..4),
        ) {
            let given: BTreeMap<_, _> =
                given.into_iter().map(|(tag, (address, port))| (tag, TaggedAddress { address, port })).collect();
            let mut service = ServiceRecord::new(InstanceId::new("a").unwrap(), ServiceName::new("a").unwrap());
            service.tagged_addresses = given.clone();
            service.separate_tagged_urls();
            let mut all = tagged_urls(&service.extensions);
            all.extend(service.tagged_addresses.clone());
            prop_assert_eq!(all, given);
            let has_url = service.tagged_addresses.values().any(|it| it.address.contains("://"));
            prop_assert!(!has_url || service.check_texts().is_err());
        }
    }
}
