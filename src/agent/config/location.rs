//! Warns of tags that were almost certainly meant as `zone` or `region`. Any tag is valid, so a host would otherwise lose
//! its zone unnoticed.

use super::Remark;
use std::collections::BTreeMap;

/// What clouds and Kubernetes call a zone.
const OTHER_NAMES: [&str; 4] = ["az", "availabilityzone", "topologykubernetesiozone", "zones"];

pub(super) fn remarks(tags: &BTreeMap<String, String>) -> impl Iterator<Item = Remark> {
    let remark = |(key, value): (&String, &String)| {
        let problem = mistake(key, value, tags)?;
        Some(Remark::new(format!("tag {key:?} = {value:?}: {problem}"), false))
    };
    tags.iter().filter_map(remark)
}

fn mistake(key: &str, value: &str, tags: &BTreeMap<String, String>) -> Option<String> {
    let plain = key.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    for meant in ["zone", "region"] {
        let is_missing = !tags.contains_key(meant);
        let is_swapped = plain.len() == meant.len()
            && strsim::osa_distance(&plain, meant) == 1
            && meant.chars().all(|c| plain.contains(c));
        if is_missing
            && (plain == meant || is_swapped || (meant == "zone" && OTHER_NAMES.contains(&plain.as_str())))
        {
            return Some(format!("this does not set the host's {meant}; expected the key {meant:?}"));
        }
        if value.contains(&format!("{meant}=")) || (key == meant && value.contains('=')) {
            return Some(
                "this is a single tag; expected each of zone and region as a tag of its own".to_owned(),
            );
        }
        if key == meant && (value.is_empty() || value.trim_matches([' ', '"', '\'']) != value) {
            return Some(format!("expected the name of a {meant}, without spaces or quotes around it"));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(tags: &[(&str, &str)]) -> usize {
        remarks(&tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()).count()
    }

    #[test]
    fn mistyped_locations_get_a_warning() {
        for tag in [
            ("Zone", "a"),
            ("zone ", "a"),
            ("zoen", "a"),
            ("availability-zone", "a"),
            ("topology.kubernetes.io/zone", "a"),
            ("REGION", "eu"),
            ("zone", "a "),
            ("zone", "\"a\""),
            ("zone", "a,region=eu"),
            ("rack", "1,zone=a"),
        ] {
            assert_eq!(warnings(&[tag]), 1, "{tag:?}");
        }
    }

    #[test]
    fn other_tags_get_none() {
        assert_eq!(
            warnings(&[("zone", "eu west 1"), ("region", "eu"), ("az", "use1-az4"), ("query", "a=b")]),
            0
        );
        assert_eq!(warnings(&[("timezone", "UTC"), ("none", "x"), ("dns-zone", "example")]), 0);
    }
}
