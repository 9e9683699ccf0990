//! Checks what the manifests of the packages cannot say: a module uses only the modules below it, and the protocol has
//! no side effects.

use std::fs;
use std::path::{Path, PathBuf};

/// Every module with the modules that it may use. The binary's modules may also use the whole library, except `core`.
const LAYERS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("wire", &["model"]),
    ("core", &["model", "wire"]),
    ("view", &["model"]),
    ("links", &["model", "wire", "core", "view"]),
    ("mirror", &["model", "wire", "core", "view"]),
    ("sim", &[]),
    ("client", &["model"]),
    ("host", &["model"]),
    ("follow", &["model", "client", "host"]),
    ("node", &["model", "wire", "core", "view", "mirror", "links", "client", "host", "follow"]),
    ("serve", &["model", "wire", "core", "view", "client", "host", "node"]),
    ("agent", &["model", "core", "view", "client", "host", "follow", "node", "serve"]),
    ("fuzzing", &["model", "wire", "core", "host", "follow", "node", "serve", "agent"]),
    ("screen", &[]),
    ("console", &[]),
    ("consul_config", &[]),
    ("guests", &[]),
    ("netlink", &[]),
    ("server_state", &[]),
    ("registrar", &["console", "server_state"]),
    ("doctor", &["console"]),
    ("proxy", &["console", "netlink", "server_state"]),
    ("cli", &["console", "proxy", "registrar", "consul_config", "doctor", "screen"]),
    ("sandbox", &["console", "guests", "netlink", "proxy"]),
    ("demo", &["guests", "screen"]),
];

/// The order inside two folders. Each module may use only later ones.
const INNER_LAYERS: &[(&str, &[&str])] = &[
    ("serve", &["api", "dns", "callers", "history", "pools", "clusters", "suggest"]),
    ("host", &["outbound", "edge", "os", "subnet"]),
];

/// Libraries with the prefix that stands before their paths here. Each of the others holds modules of [`LAYERS`].
const LIBRARIES: &[(&str, &str)] = &[
    ("src", ""),
    ("crates/protocol/src", ""),
    ("crates/view/src", ""),
    ("crates/simulator/src", "sim/"),
    ("crates/types/src", "types/"),
    ("clients/rust/src", "shoal-client/"),
];

/// Files that only name the modules, and libraries whose manifests say what they may use.
const WITHOUT_LAYERS: &[&str] = &["lib", "main", "sim", "types", "shoal-client"];

/// Modules without side effects.
const PURE: &[&str] = &["model/", "wire/", "core/", "links/", "serve/dns/", "sim/", "types/"];
/// Names that these modules may not use.
const SIDE_EFFECTS: &[&str] = &[
    "tokio",
    "std::fs",
    "std::thread",
    "UdpSocket",
    "TcpStream",
    "TcpListener",
    "UnixStream",
    "UnixListener",
    "std::time::Instant",
    "SystemTime",
    "rand::rng(",
    "thread_rng",
    "OsRng",
    "HashMap",
    "HashSet",
    "std::env::",
    "std::process",
];

/// Libraries that may be used only in these places.
const ONLY_IN: &[(&str, &[&str])] = &[
    ("foca", &["core/members/swim/adapter/"]),
    ("bincode", &["wire/codec.rs"]),
    ("axum", &["serve/api/", "agent/", "sandbox/", "main.rs"]),
    ("domain", &["serve/dns/", "proxy/names/dns.rs"]),
    (
        "clap",
        &[
            "cli/",
            "console/output.rs",
            "registrar/pods/plan.rs",
            "agent/args.rs",
            "demo/args.rs",
            "sandbox/args.rs",
            "sandbox/explore/args.rs",
            "main.rs",
        ],
    ),
    ("plotters", &["sim/report/chart", "sim/report/palette.rs"]),
    ("minijinja", &["sim/report/html.rs", "follow/render/"]),
    ("ratatui", &["screen/", "cli/top/", "demo/view/"]),
    ("crossterm", &["screen/", "cli/top/", "demo/view/"]),
    (
        "rustls",
        &[
            "agent/http/tls.rs",
            "host/outbound/identity.rs",
            "node/checks/tls.rs",
            "host/outbound/tls.rs",
            "host/outbound/trust.rs",
            "host/outbound/certificate.rs",
            "host/os/",
        ],
    ),
    ("tokio_rustls", &["agent/http/tls.rs", "node/checks/tls.rs", "host/outbound/tls.rs"]),
    ("rustls_native_certs", &["host/os/"]),
    ("x509_parser", &["host/outbound/certificate.rs"]),
    ("h2", &["node/checks/h2ping.rs"]),
    ("tonic", &["node/checks/grpc.rs", "serve/api/xds/"]),
    ("tonic_prost", &["serve/api/xds/"]),
    ("prost", &["serve/api/xds/"]),
    ("tonic_health", &["node/checks/grpc.rs"]),
    ("tower", &["node/checks/grpc.rs", "host/outbound/pool.rs", "serve/api/xds/"]),
    ("base64", &["node/checks/http/", "serve/api/consul/event.rs", "types/key.rs"]),
    (
        "aws_lc_rs",
        &[
            "agent/http/tls.rs",
            "model/protection.rs",
            "node/checks/tls.rs",
            "host/outbound/tls.rs",
            "host/outbound/trust.rs",
            "types/key.rs",
            "wire/signature.rs",
            "wire/seal.rs",
        ],
    ),
    ("shoal_client", &["client/", "sandbox/directory.rs", "sandbox/system/probe.rs"]),
    ("subtle", &["serve/api/access/", "sandbox/control.rs"]),
];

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

/// Each source file with its path inside its library and its code, without comments and tests. Tests may use whatever
/// they need.
fn code() -> Vec<(String, String)> {
    let with_prefix = |(library, prefix): &(&str, &str)| {
        let code = code_in(library);
        assert!(!code.is_empty(), "{library} has source files");
        code.into_iter().map(|(file, code)| (format!("{prefix}{file}"), code)).collect::<Vec<_>>()
    };
    LIBRARIES.iter().flat_map(with_prefix).collect()
}

fn code_in(directory: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let mut files = Vec::new();
    sources(&root, &mut files);
    files.sort();
    files
        .into_iter()
        .filter(|p| {
            !p.ends_with("tests.rs")
                && !p.ends_with("testing.rs")
                && !p.components().any(|c| c.as_os_str() == "tests")
        })
        .map(|path| {
            let text = fs::read_to_string(&path).expect("a source file is UTF-8");
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let lines: Vec<&str> = text.lines().map(|l| l.split("//").next().unwrap_or_default()).collect();
            let inside = path.strip_prefix(&root).expect("it was found there");
            let inside = inside.strip_prefix("bin/shoal").unwrap_or(inside);
            (inside.to_string_lossy().into_owned(), lines.join("\n"))
        })
        .collect()
}

/// The module of a file: the directory, or the file itself for a module in one file.
fn module_of(file: &str) -> &str {
    file.split('/').next().unwrap_or_default().trim_end_matches(".rs")
}

/// Whether `code` contains `word` as a whole path or word.
fn names(code: &str, word: &str) -> bool {
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = code[at + word.len()..].chars().next();
        let is_part = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
        !is_part(before) && (word.ends_with([':', '(']) || !is_part(after))
    })
}

#[test]
fn modules_use_only_the_modules_below_them() {
    let mut wrong = Vec::new();
    for (file, code) in code() {
        let module = module_of(&file).to_owned();
        if WITHOUT_LAYERS.contains(&module.as_str()) {
            continue;
        }
        let Some((_, allowed)) = LAYERS.iter().find(|(r, _)| *r == module) else {
            wrong.push(format!("{file} belongs to no layer"));
            continue;
        };
        for (other, _) in LAYERS {
            if *other != module && !allowed.contains(other) && names(&code, &format!("crate::{other}")) {
                wrong.push(format!("{file} names crate::{other}"));
            }
        }
        if !allowed.contains(&"core") && names(&code, "shoal_protocol::core") {
            wrong.push(format!("{file} names the core"));
        }
        for (folder, order) in INNER_LAYERS {
            let inner = file.strip_prefix(&format!("{folder}/")).map(module_of);
            let position = order.iter().position(|name| Some(*name) == inner).unwrap_or(0);
            for earlier in &order[..position] {
                if names(&code, &format!("crate::{folder}::{earlier}")) {
                    wrong.push(format!("{file} names {earlier}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "modules that use a module above them:\n{}", wrong.join("\n"));
}

/// The folders of `api`, in the order in which a request passes them.
const API_FOLDERS: [&str; 8] = ["pipeline", "xds", "ui", "shoal", "consul", "reads", "call", "access"];

#[test]
fn api_folders_use_only_later_ones() {
    let mut wrong = Vec::new();
    for (file, code) in code_in("src/serve/api") {
        let Some(position) = API_FOLDERS.iter().position(|folder| *folder == module_of(&file)) else {
            assert!(["mod.rs", "fuzzing.rs"].contains(&file.as_str()), "{file} is in no folder");
            continue;
        };
        for earlier in &API_FOLDERS[..position] {
            if ["api", "super"].iter().any(|parent| names(&code, &format!("{parent}::{earlier}"))) {
                wrong.push(format!("{file} names {earlier}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn protocol_and_simulator_have_no_side_effects() {
    let mut wrong = Vec::new();
    for (file, code) in code() {
        if !PURE.iter().any(|module| file.starts_with(module)) {
            continue;
        }
        for word in SIDE_EFFECTS {
            if names(&code, word) {
                wrong.push(format!("{file} names {word}"));
            }
        }
    }
    assert!(wrong.is_empty(), "pure modules with side effects:\n{}", wrong.join("\n"));
}

#[test]
fn wrapped_libraries_are_used_only_in_their_wrappers() {
    let mut wrong = Vec::new();
    for (file, code) in code() {
        for (library, places) in ONLY_IN {
            let here = places.iter().any(|p| file.starts_with(p));
            if !here && names(&code, &format!("{library}::")) {
                wrong.push(format!("{file} names {library}"));
            }
        }
    }
    assert!(wrong.is_empty(), "libraries that are used outside their wrappers:\n{}", wrong.join("\n"));
}

/// Operators set the log level for modules of `shoal`, in whatever package the code stands.
#[test]
fn log_lines_name_a_module_of_shoal() {
    let mut count = 0;
    let mut wrong = Vec::new();
    for (file, code) in code_in("crates/protocol/src").into_iter().chain(code_in("crates/view/src")) {
        for (at, _) in code.match_indices("tracing::") {
            count += 1;
            let arguments = code[at..].split_once("!(").map_or("", |(_, arguments)| arguments.trim_start());
            if !arguments.starts_with("target: \"shoal::") {
                wrong.push(file.clone());
            }
        }
    }
    assert!(count > 10, "the log lines were found: {count}");
    assert!(wrong.is_empty(), "log lines without `target: \"shoal::MODULE\"`:\n{}", wrong.join("\n"));
}

#[test]
fn source_files_have_at_most_700_lines() {
    let long: Vec<String> = code()
        .into_iter()
        .filter(|(_, code)| code.lines().count() > 700)
        .map(|(file, code)| format!("{file}: {} lines", code.lines().count()))
        .collect();
    assert!(long.is_empty(), "split these files:\n{}", long.join("\n"));
}

/// The parts of `core::Agent`, each with its folder or file.
const CORE_PARTS: &[(&str, &str)] = &[
    ("Keys", "core/keys/"),
    ("PeerTransport", "core/transport/"),
    ("MemberList", "core/members/"),
    ("Replica", "core/replica/"),
    ("LocalRegistry", "core/registry/"),
    ("Lifecycle", "core/lifecycle/"),
    ("Dissemination", "core/dissemination/"),
    ("LinkTests", "core/diagnostics/"),
    ("CallerSurveys", "core/callers/"),
    ("DrainCarrier", "core/remote_drains.rs"),
    ("SeenEvents", "core/user_events.rs"),
];

/// The lines in the blocks that begin with `head` and end at the left margin, by file.
fn blocks(code: &[(String, String)], folder: &str, head: &str) -> Vec<(String, Vec<String>)> {
    let in_file = |(file, code): &(String, String)| {
        let mut lines = code.lines();
        let mut inside = Vec::new();
        while lines.any(|line| !line.starts_with(' ') && line.ends_with(head)) {
            inside.extend(lines.by_ref().take_while(|line| *line != "}").map(str::to_owned));
        }
        (!inside.is_empty()).then(|| (file.clone(), inside))
    };
    code.iter().filter(|(file, _)| file.starts_with(folder)).filter_map(in_file).collect()
}

/// The number of files that implement a type.
fn implementing_files(code: &[(String, String)], folder: &str, name: &str) -> usize {
    blocks(code, folder, &format!("impl {name} {{")).len()
}

fn fields(code: &[(String, String)], folder: &str, name: &str) -> Vec<String> {
    let lines = blocks(code, folder, &format!("struct {name} {{")).into_iter().flat_map(|(_, lines)| lines);
    lines.filter(|line| line.contains(": ")).collect()
}

#[test]
fn parts_of_the_core_are_closed_and_do_not_know_the_agent() {
    let code = code();
    for (name, folder) in CORE_PARTS {
        let fields = fields(&code, folder, name);
        assert!(!fields.is_empty() && fields.iter().all(|field| !names(field, "pub")), "{name}: {fields:#?}");
        let files = implementing_files(&code, "core/", name);
        assert!((1..=3).contains(&files), "{name} is implemented in {files} files");
        assert_eq!(implementing_files(&code, folder, name), files, "{name} is implemented outside {folder}");
    }
    // `core::start` builds an agent, and `Silence::Agent` is no type.
    let may_know =
        |file: &str| ["core/agent/", "core/mod.rs", "core/start.rs"].iter().any(|it| file.starts_with(it));
    for (file, code) in code.iter().filter(|(file, _)| file.starts_with("core/") && !may_know(file)) {
        assert!(!names(&code.replace("Silence::Agent", ""), "Agent"), "{file} names Agent");
    }
}

/// Optimisation adds minutes to the first command of the README.
#[test]
fn quick_profile_optimises_nothing() {
    let manifest = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml"));
    let manifest: toml::Table = manifest.expect("is there").parse().expect("is TOML");
    let profiles = [&manifest["profile"]["quick"], &manifest["profile"]["dev"]];
    let with_overrides = profiles.iter().filter_map(|profile| profile.get("package")?.as_table());
    for name in with_overrides.flat_map(|packages| packages.keys().map(String::as_str)).chain(["shoal"]) {
        // Cargo's order: the overrides of the profile, those that it inherits, and then the profiles themselves.
        let overrides = profiles.iter().filter_map(|profile| profile.get("package")?.get(name));
        let level = overrides.chain(profiles).find_map(|settings| settings.get("opt-level"));
        assert_eq!(level, Some(&toml::Value::Integer(0)), "{name}");
    }
}

/// `cargo install --git URL` searches these directories. With more than one package that has programs, it asks
/// which one to install. Libraries do not matter.
#[test]
fn cargo_install_finds_only_this_package() {
    /// Whether the package in `dir` has a program, by the rules with which Cargo finds them.
    fn has_programs(dir: &Path) -> bool {
        let manifest = fs::read_to_string(dir.join("Cargo.toml")).expect("a manifest is UTF-8");
        manifest.contains("[[bin]]") || dir.join("src/main.rs").exists() || dir.join("src/bin").exists()
    }
    fn packages(dir: &Path, out: &mut Vec<PathBuf>) {
        if dir.join("Cargo.toml").exists() {
            out.push(dir.to_owned());
        }
        for entry in fs::read_dir(dir).expect("a directory").filter_map(Result::ok) {
            let is_skipped = entry.file_name() == "target" || entry.file_name().as_encoded_bytes()[0] == b'.';
            if !is_skipped && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                packages(&entry.path(), out);
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = Vec::new();
    packages(root, &mut found);
    assert!(found.contains(&root.join("clients/rust")), "the packages were found");
    found.retain(|dir| has_programs(dir));
    assert_eq!(found, [root]);
}

/// Checks the last column of the table in `section`, which names tests. Returns those that do not exist, and
/// the number of tests named.
fn missing_tests(page: &str, section: &str) -> (Vec<String>, usize) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(root.join(page)).expect("is there");
    let (_, after) = text.split_once(&format!("\n## {section}\n")).expect("has the section");
    let rows = after.lines().take_while(|l| !l.starts_with("## ")).filter(|l| l.starts_with("| ")).skip(1);
    let mut files = Vec::new();
    for dir in ["src", "crates", "clients/rust/src", "tests", "simulations"] {
        sources(&root.join(dir), &mut files);
    }
    let all: String = files.iter().map(|f| fs::read_to_string(f).expect("a source file is UTF-8")).collect();
    let mut missing = Vec::new();
    let mut count = 0;
    for row in rows {
        let cells: Vec<&str> = row.trim_matches('|').split(" | ").collect();
        let tests = cells.last().expect("a row has cells");
        for test in tests.split(',').map(|t| t.trim().trim_matches('`')) {
            count += 1;
            if !all.contains(&format!("fn {test}(")) {
                missing.push(format!("{}: no test {test}", cells[0]));
            }
        }
    }
    (missing, count)
}

#[test]
fn every_documented_bound_names_an_existing_test() {
    let (missing, count) = missing_tests("docs/internals/bounds.md", "Bounds");
    assert!(count > 40, "the table was found: {count}");
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

#[test]
fn every_security_claim_names_an_existing_test() {
    let (missing, count) = missing_tests("docs/internals/security-tests.md", "Tests for these guarantees");
    assert!(count > 15, "the table was found: {count}");
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
