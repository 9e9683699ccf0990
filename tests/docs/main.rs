//! Checks that the documentation is true: runs every command, compares every output, and looks up every log
//! line, metric, flag and link. `CONTRIBUTING.md` explains how to write a page that passes.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod api_schemas;
mod architecture;
mod ci;
mod compare;
mod generated;
mod pages;
mod protocol_numbers;
mod record;
mod session;
mod size;
mod truth;

use pages::Page;
use session::Session;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of pages that run concurrently. They mostly wait.
const AT_ONCE: usize = 4;

/// Calls `run` for several pages at once. The results are in the order of completion.
fn map_pages<T: Send>(pages: &[Page], run: impl Fn(&Page) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(page) = pages.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = run(page);
                    results.lock().expect("no thread panics").push(result);
                }
            });
        }
    });
    results.into_inner().expect("no thread panics")
}

#[test]
fn command_blocks_run_or_state_why_not() {
    let pages = Page::all();
    for page in &pages {
        for block in &page.blocks {
            if let Some(why) = &block.not_run {
                println!("not run: {}:{}: {why}", page.name, block.line);
            }
        }
    }
    let faults: Vec<String> = pages.iter().flat_map(Page::faults).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// `SHOAL_DOCS_TOOLS` lists the installed programs that blocks may use in addition to the usual ones. Blocks that
/// need other programs are skipped; `.ci/docs` installs all programs and runs them. `SHOAL_DOCS_PAGE` runs a
/// single page.
#[test]
fn documented_commands_print_the_documented_output() {
    let list = |name: &str| -> Vec<String> {
        std::env::var(name).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    };
    let (tools, only) = (list("SHOAL_DOCS_TOOLS"), list("SHOAL_DOCS_PAGE"));
    let pages: Vec<Page> = Page::all()
        .into_iter()
        .filter(|page| only.is_empty() || only.contains(&page.name))
        .filter(|page| page.needs.iter().all(|need| tools.contains(need)))
        .collect();
    let program = Path::new(env!("CARGO_BIN_EXE_shoal"));
    let mut blocks = 0;
    let mut faults = Vec::new();
    for result in map_pages(&pages, |page| Session::open(page, &pages::root(), program)?.check(page, &tools))
    {
        match result {
            Ok(count) => blocks += count,
            Err(fault) => faults.push(fault),
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n======\n"));
    println!("{blocks} blocks of {} pages", pages.len());
    assert!(!only.is_empty() || pages.len() > 10, "the pages were found");
}

/// `.ci/docs` must install every additional program that a block needs.
#[test]
fn ci_installs_every_program_that_blocks_need() {
    let script = std::fs::read_to_string(pages::root().join(".ci/docs")).expect("is there");
    let promised = script.lines().find_map(|l| l.strip_prefix("tools=\"")?.strip_suffix('"'));
    let promised: Vec<&str> = promised.expect(".ci/docs has a list of tools").split_whitespace().collect();
    for page in Page::all() {
        let of_blocks = page.blocks.iter().filter(|b| b.is_run()).flat_map(|b| b.needs());
        for need in page.needs.iter().map(String::as_str).chain(of_blocks) {
            assert!(promised.contains(&need), "{} needs {need}, which .ci/docs does not install", page.name);
        }
    }
}

#[test]
fn next_block_waits_for_an_agent_that_starts_slowly() {
    let page =
        Page::parse("slow.md", "```sh forever\nsleep 1\nshoal agent\n```\n\n```sh\nshoal members\n```\n");
    let session = Session::open(&page, &pages::root(), Path::new(env!("CARGO_BIN_EXE_shoal")));
    assert_eq!(session.and_then(|session| session.check(&page, &[])), Ok(2));
}
