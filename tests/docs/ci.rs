//! `.ci/run` does what `.ci/README.md` says, and the table there has every step.

use crate::pages::root;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Runs `.ci/run` of a checkout. Returns the exit status, and stdout followed by stderr.
fn run_in(checkout: &Path, args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new("bash").arg(checkout.join(".ci/run")).args(args).output().expect("bash starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Runs `.ci/run` with other steps.
fn run(steps: &str, args: &[&str]) -> (Option<i32>, String) {
    run_in(checkout_with(steps).path(), args)
}

fn checkout_with(steps: &str) -> tempfile::TempDir {
    let checkout = tempfile::tempdir().expect("a directory");
    let ci = checkout.path().join(".ci");
    fs::create_dir(&ci).expect("is made");
    fs::copy(root().join(".ci/run"), ci.join("run")).expect("is copied");
    fs::write(ci.join("steps"), steps).expect("is written");
    checkout
}

/// The steps that passed, sorted.
fn passed(output: &str) -> Vec<&str> {
    let mut names: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix("ran ")).collect();
    names.sort_unstable();
    names
}

const STEPS: &str = "
    step build landing a - 'touch binary; echo ran build'
    step lints landing a - 'echo ran lints'
    step dns landing b build 'test -e binary; echo ran dns'
    step package release b build 'echo ran package'
    step deep nightly a build 'echo ran deep'";

#[test]
fn table_lists_every_step_with_its_tier() {
    let page = fs::read_to_string(root().join(".ci/README.md")).expect("is there");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.map(|row| row.split(" | ").collect::<Vec<_>>());
    let mut documented: Vec<String> =
        cells.map(|cells| format!("{} {}", cells[0].trim_end_matches('`'), cells[2])).collect();
    let (status, listed) = run_in(&root(), &["--list"]);
    let mut listed: Vec<&str> = listed.lines().collect();
    documented.sort_unstable();
    listed.sort_unstable();
    assert_eq!(documented, listed);
    assert_eq!(status, Some(0));
}

#[test]
fn patch_with_the_planted_bugs_applies() {
    let args = ["apply", "--check", "tests/planted/bugs.patch"];
    let output = Command::new("git").args(args).current_dir(root()).output().expect("git starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn runs_a_tier_or_named_steps_with_what_they_need() {
    let cases: [(&[&str], &[&str]); 6] = [
        (&["--nightly"], &["build", "deep"]),
        (&["--lane", "b"], &["build", "dns", "package"]),
        (&[], &["build", "dns", "lints"]),
        (&["--release"], &["build", "dns", "lints", "package"]),
        (&["lints"], &["lints"]),
        (&["package", "dns"], &["build", "dns", "package"]),
    ];
    for (args, expected) in cases {
        let (status, output) = run(STEPS, args);
        assert_eq!((status, passed(&output).as_slice()), (Some(0), expected), "{args:?}:\n{output}");
    }
}

#[test]
fn continues_after_failures_and_lists_them_last() {
    let steps = "
        step first landing a - 'echo the cause; false | cat; echo ran first'
        step second landing a - 'echo ran second'
        step dependent landing b first 'echo ran dependent'
        step killed landing c - 'kill -9 0'
        step orphan landing d killed 'echo ran orphan'
        step last release a - 'echo ran last'";
    let (status, output) = run(steps, &["--release"]);
    assert_eq!((status, passed(&output)), (Some(1), vec!["last", "second"]), "{output}");
    assert!(output.find("the cause") > output.find("ran last"), "{output}");
    let summary = "steps: 2 passed, 4 failed\n\
        FAILED: first: exited with status 1\n\
        FAILED: dependent: not run, because it needs first\n\
        FAILED: killed: its lane was killed\n\
        FAILED: orphan: not run, because it needs killed\n\
        To repeat them: .ci/run first dependent killed orphan\n";
    assert!(output.contains(summary), "{output}");
}

#[test]
fn resume_skips_what_has_passed_for_the_same_files() {
    let checkout = checkout_with(
        "builds build
        step build landing a - 'echo ran build'
        step lints landing a - 'echo ran lints'
        step package release b build,lints 'test -e .git/fixed; echo ran package'
        step editor nightly a - 'touch edited; echo ran editor'",
    );
    let init = "git init -q && git add . && git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm a";
    let cases: [(&str, &str, i32, &[&str]); 10] = [
        (init, "--release", 1, &["build", "lints"]),
        ("touch .git/fixed", "--release --resume", 0, &["build", "package"]),
        ("", "--resume --release", 0, &[]),
        ("", "lints", 0, &["lints"]),
        ("rm .git/fixed", "package", 1, &["build", "lints"]),
        ("", "--resume package", 1, &["build"]),
        ("touch untracked", "--resume", 0, &["build", "lints"]),
        ("echo >>.ci/steps", "--resume", 0, &["build", "lints"]),
        ("", "editor", 0, &["editor"]),
        ("rm edited", "--resume editor", 0, &["editor"]),
    ];
    for (change, args, code, expected) in cases {
        assert!(
            Command::new("sh").args(["-c", change]).current_dir(&checkout).status().expect("runs").success()
        );
        let (status, output) = run_in(checkout.path(), &Vec::from_iter(args.split(' ')));
        assert_eq!(
            (status, passed(&output).as_slice()),
            (Some(code), expected),
            "{change}; {args}:\n{output}"
        );
    }
}

#[test]
fn resume_keeps_the_parts_of_a_failed_step_only_for_the_same_files() {
    let checkout = checkout_with(
        "step system landing a - 'test -e $STEP_PARTS/first || echo ran first; touch $STEP_PARTS/first; false'",
    );
    let init = "git init -q && git add . && git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm a";
    for (change, args, is_repeated) in [
        (init, "--resume", true),
        ("", "--resume", false),
        ("", "system", true),
        ("touch edited", "--resume", true),
    ] {
        let changed = Command::new("sh").args(["-c", change]).current_dir(&checkout).status().expect("runs");
        assert!(changed.success());
        let (_, output) = run_in(checkout.path(), &[args]);
        assert_eq!(passed(&output) == ["first"], is_repeated, "{change}; {args}:\n{output}");
    }
}

#[test]
fn mistakes_run_nothing() {
    let cases: [(&str, &[&str], &str); 8] = [
        (STEPS, &["--resume"], "expected a Git checkout"),
        (STEPS, &["--lane", "c"], "'c' is not a lane: expected one of a b"),
        (STEPS, &["lints", "dsn"], "'dsn' is not a step: expected one of build lints dns package"),
        (STEPS, &[""], "'' is not a step"),
        (STEPS, &["--release", "dns"], "'--release': expected --nightly, --release or --list alone"),
        ("step a landing x b true; step b landing x - true", &[], "declared before it"),
        ("step a release x - true; step b landing x a true", &[], "needs release step a"),
        ("step a landing x - echo ran a", &[], "expected NAME TIER LANE NEEDS COMMAND"),
    ];
    for (steps, args, message) in cases {
        let (status, output) = run(steps, args);
        assert!(status == Some(2) && passed(&output).is_empty() && output.contains(message), "{output}");
    }
}

#[test]
fn workflows_run_every_lane() {
    let (_, refusal) = run_in(&root(), &["--lane", "none"]);
    let lanes = refusal.lines().find_map(|line| line.split_once("one of ")).expect("lists the lanes").1;
    let read =
        |name| fs::read_to_string(root().join(format!(".github/workflows/{name}.yml"))).expect("is there");
    let workflows = ["landing", "nightly", "release"].map(read).concat();
    let lists = regex::Regex::new(r"(?:lane: \[|--lane )([\w, ]+)").expect("an expression");
    let mut jobs: Vec<&str> =
        lists.captures_iter(&workflows).flat_map(|list| list.extract::<1>().1[0].split(", ")).collect();
    jobs.sort_unstable();
    assert_eq!(jobs.join(" "), lanes);
}

#[test]
fn filter_that_matches_no_test_fails_its_step() {
    // `sh` stands in for Cargo, and runs the file `test`.
    let directory = tempfile::tempdir().expect("a directory");
    let output = "echo 'test quick ... ok <0.1s>\ntest slow ... ok <12.0s>\ntest tool ... ignored'";
    fs::write(directory.path().join("test"), output).expect("is written");
    let run = |filter: &str| {
        let mut command = Command::new(root().join(".ci/cargo-test"));
        command.args(["--lib", "--", "slow", filter]).env("CARGO_TEST_WITH", "sh").current_dir(&directory);
        command.output().expect("starts")
    };
    assert_eq!(["quick", "tool", "renamed"].map(|filter| run(filter).status.success()), [true, false, false]);
    assert!(run("quick").stdout.ends_with(b"12.0 slow\n0.1 quick\n"));
}
