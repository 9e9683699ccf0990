//! The functions, filters and tests that templates have in addition to minijinja's own. Some of minijinja's
//! filters are replaced, because they must distinguish registered text from the template's own.

use super::escape::{EscapeFormat, unmark};
use super::rows::{InstanceValue, KnownRows, Rows, TemplateRow};
use super::service_name::{is_ambiguous, is_health_filter, statuses};
use super::table::{InstanceSelection, TemplateTopic};
use super::template::{SharedRows, mark_strings};
use minijinja::value::{Kwargs, Rest, StringInput, Value, from_args};
use minijinja::{Environment, Error, ErrorKind, HtmlEscape, filters};
use std::net::IpAddr;

pub(super) fn add(environment: &mut Environment<'static>, format: EscapeFormat, rows: &SharedRows) {
    let asked = rows.clone();
    environment.add_function("service", move |name: String, health: Option<String>, args: Kwargs| {
        service(&asked, &unmark(&name), health.as_deref().map(unmark).as_deref(), &args)
    });
    let asked = rows.clone();
    environment.add_function("services", move || {
        ask(&asked, TemplateTopic::Services, |rows, known| match known {
            KnownRows::Services(services) => shown(rows, services.iter()),
            KnownRows::Instances(..) | KnownRows::Nodes(_) => Vec::new(),
        })
    });
    let asked = rows.clone();
    environment.add_function("nodes", move || nodes(&asked, false));
    let asked = rows.clone();
    environment.add_function("members", move || nodes(&asked, true));
    environment.add_function("env", env);

    environment
        .add_filter("host", |address: StringInput<'_>| address.preserve_safety(host(address.as_str())));
    environment.add_filter("word", |text: &str| word(&unmark(text)));
    environment.add_filter("ident", |text: &str| ident(&unmark(text)));
    environment.add_test("ip", |text: &str| text.parse::<IpAddr>().is_ok());
    environment.add_test("hostname", is_hostname);

    environment.add_filter("safe", |text: &str| Value::from_safe_string(unmark(text).into_owned()));
    for name in ["escape", "e"] {
        environment.add_filter(name, move |text: StringInput<'_>| match text.is_safe() {
            true => Value::from_safe_string(text.as_str().to_owned()),
            false => {
                Value::from_safe_string(format.mark(&HtmlEscape(text.as_str()).to_string()).into_owned())
            }
        });
    }
    environment.add_filter("title", |text: StringInput<'_>| {
        text.preserve_safety(filters::title(text.as_str().into()))
    });
    environment.add_filter("replace", move |args: Rest<Value>| replace(format, &args));
    environment.add_filter("tojson", move |value: &Value, indent: Option<Value>, args: Kwargs| {
        let json = filters::tojson(value, indent, args)?;
        let json = json.as_str().unwrap_or_default();
        // In a JSON file the text is escaped correctly already.
        let text =
            if format == EscapeFormat::Json { json.to_owned() } else { mark_strings(format, json, true) };
        Ok::<_, Error>(Value::from_safe_string(text))
    });
}

fn ask(
    shared: &SharedRows,
    topic: TemplateTopic,
    read: impl FnOnce(&Rows, &KnownRows) -> Vec<Value>,
) -> Result<Value, Error> {
    let mut rows = shared.lock();
    rows.ask(&topic).map_err(|problem| Error::new(ErrorKind::InvalidOperation, problem))?;
    Ok(Value::from(rows.known(&topic).map(|known| read(&rows, known)).unwrap_or_default()))
}

fn shown<'a>(rows: &Rows, all: impl Iterator<Item = &'a TemplateRow>) -> Vec<Value> {
    all.filter(|row| rows.shows(row)).map(TemplateRow::value).collect()
}

/// `service(NAME, HEALTH, all=false, backups=false, passing=false, monitor=false, literal=false, tag=..., node=...,
/// cluster=...)`.
fn service(rows: &SharedRows, name: &str, health: Option<&str>, args: &Kwargs) -> Result<Value, Error> {
    let all = args.get::<Option<bool>>("all")?.unwrap_or(false);
    let backups = args.get::<Option<bool>>("backups")?;
    let passing = args.get::<Option<bool>>("passing")?.unwrap_or(false);
    let is_monitor = args.get::<Option<bool>>("monitor")?.unwrap_or(false);
    let (tag, node): (Option<Value>, Option<String>) = (args.get("tag")?, args.get("node")?);
    let cluster = args.get::<Option<String>>("cluster")?.map(|cluster| unmark(&cluster).to_lowercase());
    let is_literal = args.get::<Option<bool>>("literal")?.unwrap_or(false) || cluster.is_some();
    args.assert_all_used()?;
    let tags = tag.map_or_else(|| Ok(Vec::new()), |tag| tags(&tag))?;
    let node = node.map(|node| unmark(&node).into_owned());
    if let Some(health) = health.filter(|health| !is_health_filter(health)) {
        let problem =
            format!("service(_, {health:?}): expected any, or statuses such as \"passing,warning\"");
        return Err(Error::new(ErrorKind::InvalidOperation, problem));
    }
    let name = name.to_lowercase();
    let passing = passing || statuses(health) == ["passing"];
    let selection = InstanceSelection { tags, node, passing, cluster, is_monitor };
    let topic = if is_literal || !is_ambiguous(&name) {
        TemplateTopic::Service(name, selection)
    } else {
        TemplateTopic::Ambiguous { name, selection, overrides_health: health.is_some() }
    };
    ask(rows, topic, |rows, known| match known {
        KnownRows::Instances(found, health_in_name) => {
            let health = statuses(health.or(health_in_name.as_deref()));
            // A list with other statuses than the usable ones selects every instance that has one of them.
            let all = all
                || !(health.is_empty() || health.contains(&"passing"))
                || health.iter().any(|status| !["passing", "warning"].contains(status));
            let has_health = |instance: &InstanceValue| {
                health.is_empty() || health.contains(&"any") || health.contains(&instance.health.as_str())
            };
            let listed = || {
                found
                    .iter()
                    .filter(|it| if all { has_health(it) } else { it.is_usable })
                    .filter(|it| rows.shows(&it.row))
            };
            let best = listed().map(|it| it.rank).min();
            listed()
                .filter(|it| backups.unwrap_or(all) || Some(it.rank) == best)
                .map(|it| it.row.value())
                .collect()
        }
        KnownRows::Services(_) | KnownRows::Nodes(_) => Vec::new(),
    })
}

/// One tag, or a list of them.
fn tags(value: &Value) -> Result<Vec<String>, Error> {
    match value.as_str() {
        Some(tag) => Ok(vec![unmark(tag).into_owned()]),
        None => value.try_iter()?.map(|tag| Ok(unmark(&tag.to_string()).into_owned())).collect(),
    }
}

fn nodes(rows: &SharedRows, as_members: bool) -> Result<Value, Error> {
    ask(rows, TemplateTopic::Members, |rows, known| match known {
        KnownRows::Nodes(all) if as_members => shown(rows, all.iter().map(|node| &node.member)),
        KnownRows::Nodes(all) => shown(rows, all.iter().filter(|node| node.is_live).map(|node| &node.node)),
        KnownRows::Instances(..) | KnownRows::Services(_) => Vec::new(),
    })
}

/// `env(NAME, DEFAULT)`: an environment variable of this process. It is trusted like the template, since the
/// same user controls both.
fn env(name: &str, default: Option<Value>) -> Value {
    std::env::var(name).ok().map(Value::from_safe_string).or(default).unwrap_or(Value::UNDEFINED)
}

/// Formats an address for use before a port: IPv6 addresses get brackets.
fn host(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_.".contains(c)
}

/// Turns `text` into one word that configuration files accept as a name. Characters other than ASCII letters,
/// digits, `-`, `_` and `.` become `_`.
fn word(text: &str) -> String {
    text.chars().map(|c| if is_plain(c) { c } else { '_' }).collect()
}

/// Like [`word`], but gives a different word for each text: every byte of another character becomes `--` and
/// two hexadecimal digits. A `-` before such a place is encoded in the same way, so `--` has no other
/// meaning.
fn ident(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let next = rest.as_str().chars().next();
        if is_plain(c) && (c != '-' || next.is_none_or(|next| next != '-' && is_plain(next))) {
            out.push(c);
        } else {
            let bytes =
                c.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("--{byte:02X}")).collect::<String>();
            out.push_str(&bytes);
        }
    }
    out
}

/// Whether `text` can be looked up in DNS (RFC 1123, section 2.1). `_` is accepted because many names have
/// it.
fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let name = text.trim_suffix('.');
    // A name whose last label is a number is an invalid IP address.
    let is_number = name.rsplit('.').next().is_some_and(|last| last.chars().all(|c| c.is_ascii_digit()));
    name.len() <= 253 && name.split('.').all(is_label) && !is_number
}

/// Replaces minijinja's `replace`, which would search for `from` in the escaped text.
fn replace(format: EscapeFormat, args: &[Value]) -> Result<Value, Error> {
    let (text, from, to, count, named): (StringInput<'_>, &str, StringInput<'_>, Option<i64>, Kwargs) =
        from_args(args)?;
    let count = match count {
        Some(count) => Some(count),
        None => named.get::<Option<i64>>("count")?,
    };
    named.assert_all_used()?;
    let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
    Ok(match (text.is_safe(), to.is_safe()) {
        (false, false) => Value::from(text.as_str().replacen(from, to.as_str(), count)),
        (false, true) => {
            let parts = text.as_str().splitn(count.saturating_add(1), from).map(|part| format.mark(part));
            Value::from_safe_string(parts.collect::<Vec<_>>().join(to.as_str()))
        }
        (true, _) => {
            let to = if to.is_safe() { to.as_str().into() } else { format.mark(to.as_str()) };
            let text = text.as_str().replacen(from, &to, count);
            // Registered text has its special characters marked, so search for the marked form as well.
            let marked = format.mark(from);
            Value::from_safe_string(if marked == from { text } else { text.replacen(&*marked, &to, count) })
        }
    })
}
