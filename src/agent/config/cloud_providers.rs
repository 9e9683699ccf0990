//! Translates a line for Consul's and Nomad's cloud auto-join (`provider=aws tag_key=…`, the syntax of go-discover) into
//! the `exec=` line that selects the same hosts with the provider's own tool.
//!
//! The line is only advice, in an error or from `shoal consul config`. Running it unasked would need a tool that the user may not have, and credentials
//! in the line would have to be passed on.

use crate::host::os::shell_word;
use serde_json::json;
use std::collections::BTreeMap;

const PAGE: &str = "docs/operations/autoscaling.md";
/// Keys whose values are credentials, or name a file with them.
const CREDENTIALS: &[&str] =
    &["access_key_id", "secret_access_key", "credentials_file", "client_id", "api_token"];

/// The keys and values of a line.
struct ProviderLine(BTreeMap<String, String>);

impl ProviderLine {
    /// Values may be in double quotes, and `=` may have spaces around it.
    fn parse(text: &str) -> Self {
        let pair = regex::Regex::new(r#"([\w-]+)\s*=\s*("(?:[^"\\]|\\.)*"|\S*)"#).expect("it is valid");
        let unquoted = |value: &str| serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
        Self(pair.captures_iter(text).map(|found| (found[1].to_owned(), unquoted(&found[2]))).collect())
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value, or a placeholder for the user to fill in.
    fn needed(&self, key: &str) -> String {
        self.get(key).map_or_else(|| key.to_uppercase(), str::to_owned)
    }

    /// The flag with the value of `key`, if the line has one.
    fn flag(&self, flag: &str, key: &str) -> String {
        self.get(key).map(|value| format!(" {flag} {}", shell_word(value))).unwrap_or_default()
    }
}

/// The value for `join` that selects the same hosts, if there is a recipe for the provider.
pub fn program(text: &str) -> Option<String> {
    let line = ProviderLine::parse(text);
    command(line.get("provider")?, &line).map(|command| format!("exec={command}"))
}

/// Returns the provider of a line, and what to write instead of the line.
pub(crate) fn equivalent(text: &str) -> (String, String) {
    let line = ProviderLine::parse(text);
    let provider = line.get("provider").unwrap_or_default().to_owned();
    let Some(command) = command(&provider, &line) else {
        let want = format!(
            "exec=PROGRAM ARGS, a command that prints the addresses of the hosts; {PAGE} has examples"
        );
        return (provider, want);
    };
    let has_credentials = CREDENTIALS.iter().any(|key| line.get(key).is_some());
    let credentials =
        if has_credentials { "; it takes credentials from the agent's environment" } else { "" };
    // JSON's escapes are TOML's too.
    let value = json!([format!("exec={command}")]);
    (provider, format!("the provider's own tool ({PAGE}){credentials}: join = {value}"))
}

fn command(provider: &str, line: &ProviderLine) -> Option<String> {
    match provider {
        "aws" if line.get("service") != Some("ecs") => Some(aws(line)),
        "gce" => Some(gce(line)),
        "azure" => Some(azure(line)),
        "hcloud" | "hetzner" => Some(hetzner(line)),
        _ => None,
    }
}

fn aws(line: &ProviderLine) -> String {
    let (name, value) = (format!("tag:{}", line.needed("tag_key")), line.needed("tag_value"));
    let is_simple = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c));
    let filters = if is_simple(&name) && is_simple(&value) {
        format!("Name={name},Values={value} Name=instance-state-name,Values=running")
    } else {
        let running = json!({"Name": "instance-state-name", "Values": ["running"]});
        shell_word(&json!([{"Name": name, "Values": [value]}, running]).to_string())
    };
    let address = match line.get("addr_type") {
        Some("public_v4") => "PublicIpAddress",
        Some("public_v6") => "NetworkInterfaces[].Ipv6Addresses[].Ipv6Address",
        _ => "PrivateIpAddress",
    };
    let place = line.flag("--region", "region") + &line.flag("--endpoint-url", "endpoint");
    format!(
        "aws ec2 describe-instances{place} --filters {filters} --query 'Reservations[].Instances[].{address}' --output text"
    )
}

/// The filters are anchored patterns, because gcloud's `:` also matches parts of a value, and its `=` is announced to.
fn gce(line: &ProviderLine) -> String {
    let label = line.get("label_key").map(|key| (format!("labels.{key}"), line.needed("label_value")));
    let has_tag = line.get("tag_value").is_some() || label.is_none();
    let tag = has_tag.then(|| ("tags.items".to_owned(), line.needed("tag_value")));
    let zone = line.get("zone_pattern").map(|pattern| ("zone.basename()".to_owned(), format!("({pattern})")));
    let terms =
        [tag, label, zone].into_iter().flatten().map(|(key, pattern)| format!(" AND {key}~\"^{pattern}$\""));
    let filter = shell_word(&format!("status=RUNNING{}", terms.collect::<String>()));
    let project = line.flag("--project", "project_name");
    format!(
        "gcloud compute instances list{project} --filter {filter} --format 'value(networkInterfaces[0].networkIP)'"
    )
}

fn azure(line: &ProviderLine) -> String {
    let (list, selected) = if line.get("vm_scale_set").is_some() {
        let group = shell_word(&line.needed("resource_group"));
        (
            format!("vmss nic list --resource-group {group}{}", line.flag("--vmss-name", "vm_scale_set")),
            String::new(),
        )
    } else {
        let name = line.needed("tag_name");
        let name = if name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
            name
        } else {
            json!(name).to_string()
        };
        (
            "network nic list".to_owned(),
            format!("?tags.{name}=='{}'", line.needed("tag_value").replace('\'', r"\'")),
        )
    };
    let query = shell_word(&format!(
        "[{selected}].ipConfigurations[] | [?privateIPAddressVersion=='IPv4'].privateIPAddress"
    ));
    format!("az {list}{} --query {query} --output tsv", line.flag("--subscription", "subscription_id"))
}

fn hetzner(line: &ProviderLine) -> String {
    let list =
        format!("hcloud server list{} -o noheader -o columns=", line.flag("--selector", "label_selector"));
    if line.get("address_type").or(line.get("addr_type")) == Some("public_v4") {
        return list + "ipv4";
    }
    // That column has the name of the network after each address.
    format!("bash -o pipefail -c {}", shell_word(&format!("{list}private_net | cut -d' ' -f1")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn words(text: &str) -> Vec<String> {
        let (_, want) = equivalent(text);
        let setting: toml::Table =
            want[want.find("join = ").expect("has a line")..].parse().expect("is TOML");
        let line = setting["join"][0].as_str().expect("is text");
        shlex::split(line.strip_prefix("exec=").expect("is a program")).expect("is a command")
    }

    #[test]
    fn keys_become_flags_and_filters() {
        for (line, word) in [
            (
                "provider = aws region=eu-west-1 tag_key=a tag_value=b addr_type=public_v4",
                "Reservations[].Instances[].PublicIpAddress",
            ),
            ("provider=aws tag_key=a tag_value=7", "Name=tag:a,Values=7"),
            (
                "provider=gce label_key=a label_value=b zone_pattern=us-.*",
                r#"status=RUNNING AND labels.a~"^b$" AND zone.basename()~"^(us-.*)$""#,
            ),
            (
                r#"provider=azure tag_name="my key" tag_value=b"#,
                r#"[?tags."my key"=='b'].ipConfigurations[] | [?privateIPAddressVersion=='IPv4'].privateIPAddress"#,
            ),
            (r#"provider=hcloud label_selector="a=b,c" address_type=public_v4"#, "a=b,c"),
        ] {
            assert!(words(line).iter().any(|it| it == word), "{:?}", words(line));
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn any_tag_reaches_the_tool_unchanged(value in "[ -~ä€]{0,12}[ ,'\"]") {
            let words = words(&format!("provider=aws tag_key=role tag_value={}", json!(value)));
            let filters: serde_json::Value = serde_json::from_str(&words[4]).expect("is JSON");
            prop_assert_eq!(&filters[0], &json!({"Name": "tag:role", "Values": [value]}));
        }
    }
}
