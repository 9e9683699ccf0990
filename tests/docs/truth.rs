//! Checks the flags, paths, log lines, metrics and links in the text of pages. Each is looked up
//! where it is defined, so that no page becomes outdated unnoticed.

use super::generated::check_or_update;
use super::pages::{Page, root};
use super::support::{Place, help_at, subcommands};
use regex::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn regex(text: &str) -> Regex {
    Regex::new(text).expect("the expression is right")
}

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|e| panic!("{name}: {e}"))
}

fn help(command: &[String]) -> String {
    let text = help_at(100, command).unwrap_or_else(|| panic!("{command:?} has no help"));
    text.lines().map(|l| format!("{}\n", l.trim_end())).collect()
}

/// Every command with its help text, in the order of the page of commands.
fn commands() -> Vec<(Vec<String>, String)> {
    let mut found = Vec::new();
    let mut waiting = vec![Vec::new()];
    while let Some(command) = waiting.pop() {
        let text = help(&command);
        for name in subcommands(&text).into_iter().rev() {
            waiting.push(command.iter().cloned().chain([name]).collect());
        }
        found.push((command, text));
    }
    found
}

/// The options that the page of commands describes only once, each with its entry in a help text.
fn common_options() -> [(&'static str, String); 5] {
    let text = help(&["members".to_owned()]);
    ["--socket", "--format", "--quiet", "--help", "--version"].map(|flag| {
        let entry = regex(&format!(r"(?m)^ +(-\w, )?{flag}\b.*\n(\n? {{10}}.*\n)+"));
        (flag, entry.find(&text).expect("`shoal members` has the option").as_str().to_owned())
    })
}

#[test]
fn the_page_of_commands_matches_the_help_texts() {
    const PAGE: &str = "docs/cli.md";
    let found = read(PAGE);
    let (introduction, _) = found.split_once("\n## ").expect("it has sections");
    let common = common_options();
    let entries = common.each_ref().map(|(_, entry)| entry.as_str()).join("\n");
    let mut page = format!(
        "{introduction}\n## Common options\n\nCommands that talk to an agent accept these options:\n\n```text\n{entries}```\n"
    );
    let gaps = regex(r"\n\n+([A-Z][\w ]*:\n(\n+|\z))*");
    let after_heading = regex(r"(?m)(?<heading>^[A-Z][\w ]*:\n)\n+  ");
    let option = regex(r"(?m)^ {2,6}(-\w, )?(?<flag>--[\w-]+).*\n(\n? {10}.*\n)*");
    // The sections of the subcommands follow, and begin with the same lines.
    let subcommand_list = regex(r"(?m)^Commands:\n(  .*\n)+");
    // The first command that describes an option in these words.
    let mut described: BTreeMap<String, String> = BTreeMap::new();
    for (command, text) in commands() {
        let mut text = subcommand_list.replace(&text, "").into_owned();
        let name = ["shoal".to_owned()].into_iter().chain(command).collect::<Vec<_>>().join(" ");
        for (_, entry) in &common {
            text = text.replace(entry, "");
        }
        let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let text = option.replace_all(&text, |entry: &regex::Captures<'_>| {
            if ["--help", "--version"].contains(&&entry["flag"]) {
                return String::new();
            }
            let words = entry[0].split_whitespace().collect::<Vec<_>>().join(" ");
            let first = described.entry(words).or_insert_with(|| name.clone());
            if *first == name {
                return entry[0].to_owned();
            }
            // Its description says that it is for the subcommands.
            if &entry["flag"] != "--sandbox" {
                shared.entry(first.clone()).or_default().push(format!("`{}`", &entry["flag"]));
            }
            String::new()
        });
        let text = after_heading.replace_all(&text, "$heading  ");
        let text = gaps.replace_all(&text, "\n\n");
        page.push_str(&format!("\n## `{name}`\n\n```text\n{}\n```\n", text.trim_end()));
        for (other, flags) in shared {
            page.push_str(&format!(
                "\nAs in [`{other}`](#{}): {}\n",
                other.replace(' ', "-"),
                flags.join(", ")
            ));
        }
    }
    check_or_update(PAGE, |_| page);
}

#[test]
fn short_help_fits_on_one_screen_with_a_dozen_commands() {
    let output =
        std::process::Command::new(env!("CARGO_BIN_EXE_shoal")).arg("-h").env("COLUMNS", "80").output();
    let text = String::from_utf8(output.expect("runs").stdout).expect("is text");
    assert!(text.lines().count() < 24 && text.lines().all(|line| line.len() <= 80), "{text}");
    assert_eq!(regex(r"(?m)^  [a-z]+  ").find_iter(&text).count(), 12, "{text}");
}

/// Commands in running text, such as `shoal services --passing`.
#[test]
fn commands_in_running_text_use_existing_flags() {
    let commands: BTreeMap<String, String> =
        commands().into_iter().map(|(command, help)| (command.join(" "), help)).collect();
    let span = regex(r"`shoal ([^`\n]+)`");
    let flag = regex(r"(^|\s)(--?[a-z][a-z-]*)");
    let mut faults = Vec::new();
    for page in Page::all() {
        if page.name == "docs/cli.md" {
            continue;
        }
        for found in span.captures_iter(&page.text) {
            let line = &found[1];
            let own = line.split(" -- ").next().unwrap_or(line);
            let words: Vec<&str> = own.split_whitespace().take_while(|w| !w.starts_with('-')).collect();
            let command = (0..=words.len().min(2))
                .rev()
                .map(|n| words[..n].join(" "))
                .find(|c| commands.contains_key(c));
            // `shoal keyring list|install` and `shoal COMMAND --help` stand for several commands.
            let many = line.contains('|') || line.contains("COMMAND");
            let command = command.unwrap_or_default();
            if command.is_empty() && !words.is_empty() && !many {
                faults.push(format!("{}: `shoal {line}`: there is no such command", page.name));
                continue;
            }
            for given in flag.captures_iter(own).map(|c| c[2].to_owned()) {
                if !many && !commands[&command].contains(&given) {
                    faults.push(format!("{}: `shoal {line}`: {command} has no {given}", page.name));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The sections of a page whose headings have this depth, by heading without backquotes.
fn sections(text: &str, depth: usize) -> BTreeMap<String, String> {
    let mark = format!("{} ", "#".repeat(depth));
    let mut sections: BTreeMap<String, String> = BTreeMap::new();
    let mut current: Option<String> = None;
    for line in text.lines() {
        let is_heading = line.starts_with('#') && line.trim_start_matches('#').starts_with(' ');
        if let Some(heading) = line.strip_prefix(&mark) {
            current = Some(heading.replace('`', ""));
        } else if is_heading && line.find(' ').is_some_and(|marks| marks <= depth) {
            current = None;
        }
        if let Some(heading) = &current {
            sections.entry(heading.clone()).or_default().push_str(&format!("{line}\n"));
        }
    }
    sections
}

#[test]
fn api_page_names_every_path_and_parameter() {
    let api: Value = serde_json::from_str(&read("src/serve/api/openapi.json")).expect("is JSON");
    let page = read("docs/api.md");
    let endpoints = sections(&page, 3);
    let common =
        sections(&page, 2).remove("Reading").expect("it has a section for the parameters of all reads");
    let mut faults = Vec::new();
    for (path, methods) in api["paths"].as_object().expect("has paths") {
        for (method, operation) in methods.as_object().expect("has methods") {
            let Some(parameters) = operation["responses"].get("200").map(|_| &operation["parameters"]) else {
                if !page.contains(&format!("`{path}`")) {
                    faults.push(format!("{method} {path} is not listed as unsupported"));
                }
                continue;
            };
            let wanted = format!("{} {path}", method.to_uppercase());
            let section = endpoints.iter().find(|(heading, _)| heading.split(", ").any(|h| h == wanted));
            let Some((_, section)) = section else {
                faults.push(format!("no section `{wanted}`: a heading of depth three"));
                continue;
            };
            for parameter in parameters.as_array().into_iter().flatten() {
                let name = parameter["name"].as_str().expect("has a name");
                let names_it =
                    |text: &str| text.contains(&format!("`{name}`")) || text.contains(&format!("`?{name}"));
                if parameter["in"] == "query" && !names_it(section) && !names_it(&common) {
                    faults.push(format!("{wanted}: the parameter `{name}` is not described"));
                }
            }
            if !section.contains("\n```sh") {
                faults.push(format!("{wanted}: no example"));
            }
        }
    }
    assert!(faults.is_empty(), "docs/api.md:\n{}", faults.join("\n"));
}

fn sources(dir: &Path, out: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("the source tree is readable") {
        let path = entry.expect("the source tree is readable").path();
        if path.is_dir() {
            sources(&path, out);
        } else if path.extension().is_some_and(|e| e == "rs") {
            out.push(path);
        }
    }
}

fn source() -> String {
    let mut files = Vec::new();
    ["src", "crates"].iter().for_each(|dir| sources(&root().join(dir), &mut files));
    files.sort();
    let all: String = files.iter().map(|f| fs::read_to_string(f).expect("a source file is UTF-8")).collect();
    // Join string literals that continue on the next line.
    regex(r"\\\n\s*").replace_all(&all, "").into_owned()
}

/// The text up to the parenthesis that ends a macro's arguments.
fn arguments(text: &str) -> &str {
    let (mut depth, mut quoted, mut escaped) = (1, false, false);
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            '(' if !quoted => depth += 1,
            ')' if !quoted => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return &text[..at];
        }
    }
    text
}

/// A line of a `log` block has the form `LEVEL message field=value ...`.
#[test]
fn documented_log_lines_exist_in_the_code() {
    let source = source();
    let begin = regex(r"tracing::(trace|debug|info|warn|error)!\(");
    let written: Vec<(String, &str)> = begin
        .captures_iter(&source)
        .map(|c| (c[1].to_uppercase(), arguments(&source[c.get(0).expect("is the whole").end()..])))
        .collect();
    // The messages about damaged files are arguments of the function that logs them.
    let is_argument = |message: &str| source.contains(&format!("\"{message}\""));
    let field = regex(r"([a-z_]+)=\S+");
    let mut faults = Vec::new();
    let mut count = 0;
    for page in Page::all() {
        for block in page.blocks.iter().filter(|b| b.language == "log") {
            for line in block.text.lines().filter(|l| !l.trim().is_empty()) {
                count += 1;
                let (level, text) = line.trim().split_once(' ').unwrap_or_default();
                let begin = field.find(text).map_or(text.len(), |m| m.start());
                let message = text[..begin].trim();
                let fields: Vec<String> =
                    field.captures_iter(&text[begin..]).map(|c| c[1].to_owned()).collect();
                let is_it = |(l, text): &(String, &str)| {
                    l == level
                        && (text.contains(&format!("\"{message}\""))
                            || text.contains("\"{lost}\"") && is_argument(message))
                        && fields.iter().all(|f| regex(&format!(r"\b{f}\b")).is_match(text))
                };
                if !written.iter().any(is_it) {
                    faults.push(format!("{}:{}: nothing logs {line:?}", page.name, block.line));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(count > 10, "the operating guide shows log lines");
}

#[test]
fn documented_metrics_are_exposed() {
    let place = Place::new();
    let agent = place.start("n1", &["--dns", "127.0.0.1:0"]);
    let exposed = agent.get("/metrics").body;
    // The pytest fixtures and the wheel have the same prefix as metrics.
    let source = source() + &read("clients/python/src/shoal/pytest_plugin.py") + &read("packaging/wheel.py");
    let metric = regex(r"\bshoal_[a-z0-9_]+\b");
    // The variables of the Ansible role have the same prefix. Users add suffixes to four of them.
    let role = ["roles/shoal/defaults/main.yml", "remove.yml", "evict.yml"]
        .map(|file| fs::read_to_string(root().join("packaging/ansible").join(file)).expect("is there"))
        .concat();
    let suffixed = regex("^shoal_(settings|services|service_keys|proxies)_(db|app)?$");
    let mut faults = Vec::new();
    for page in Page::all() {
        let named: BTreeSet<&str> = metric.find_iter(&page.text).map(|m| m.as_str()).collect();
        for name in named {
            let bare =
                ["_bucket", "_sum", "_count"].iter().find_map(|s| name.strip_suffix(s)).unwrap_or(name);
            let there = |name: &str| {
                let word = regex(&format!(r"\b{name}\b"));
                word.is_match(&exposed) || word.is_match(&source) || word.is_match(&role)
            };
            // A name that ends in an underscore stands for a family of metrics.
            let family = name.ends_with('_') && exposed.contains(name);
            if !family && !suffixed.is_match(name) && !there(name) && !there(bare) {
                faults.push(format!("{}: no metric {name}", page.name));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn links_have_existing_targets() {
    let link = regex(r"\]\(([^)\s]+)\)");
    let fence = regex(r"(?ms)^\s*```.*?^\s*```");
    let anchors = |text: &str| -> BTreeSet<String> {
        let text = fence.replace_all(text, "");
        let headings = text.lines().filter(|l| l.starts_with('#')).map(|l| l.trim_start_matches('#').trim());
        headings.map(anchor).collect()
    };
    let mut faults = Vec::new();
    for page in Page::all() {
        let text = fence.replace_all(&page.text, "").into_owned();
        let dir = root().join(&page.name).parent().expect("it is in a directory").to_owned();
        for to in link.captures_iter(&text).map(|c| c[1].to_owned()) {
            if to.contains("://") || to.starts_with("mailto:") {
                continue;
            }
            let (file, place) = to.split_once('#').unwrap_or((&to, ""));
            let target = if file.is_empty() { root().join(&page.name) } else { dir.join(file) };
            if !target.exists() {
                faults.push(format!("{}: {to}: there is no such file", page.name));
            } else if !place.is_empty() {
                let there = fs::read_to_string(&target).unwrap_or_default();
                if !anchors(&there).contains(place) {
                    faults.push(format!("{}: {to}: there is no such heading", page.name));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The documentation tests of the packages compile the examples of these pages. Other pages repeat one of them.
#[test]
fn rust_examples_are_compiled() {
    let pages = [
        ("clients/rust/README.md", "clients/rust/src/lib.rs", "#[doc = include_str!(\"../README.md\")]"),
        (
            "docs/integrations/embedding.md",
            "src/lib.rs",
            "#[doc = include_str!(\"../docs/integrations/embedding.md\")]",
        ),
    ];
    for (_, code, include) in pages {
        assert!(read(code).contains(include), "{code}");
    }
    let compiled: String = pages.iter().map(|(page, ..)| read(page)).collect();
    for other in Page::all().iter().filter(|other| pages.iter().all(|(page, ..)| other.name != *page)) {
        for block in other.blocks.iter().filter(|b| b.language.starts_with("rust")) {
            assert!(
                compiled.contains(&block.text),
                "{}:{}: not in a page that is compiled",
                other.name,
                block.line
            );
        }
    }
}

#[test]
fn index_of_the_manual_links_every_page() {
    let index = read("docs/README.md");
    for page in Page::all() {
        if let Some(name) = page.name.strip_prefix("docs/").filter(|name| *name != "README.md") {
            assert!(index.contains(&format!("]({name})")), "docs/README.md does not link to {name}");
        }
    }
}
