//! The scenario files in `simulations`. Each must be valid, and a small sample of its runs must meet its
//! expectations. At depth 100, the sample exercises every table of expectations.

use shoal_simulator::Mode;
use shoal_simulator::file::{Point, ScenarioFile, parse};
use std::path::Path;

/// The folders of `simulations` that hold scenarios, starting with its top level.
const FOLDERS: [&str; 4] = ["", "experiments/", "outages/", "targets/"];

/// Largest number of seeds that depth 100 runs for a file.
const SEEDS_MAX: u64 = 3;

/// The slowest files, each with the text before its number of hosts, the least number, and the number in the file.
const SCALED_HOSTS: [(&str, &str, u64, u64); 5] = [
    ("experiments/lifeguard_interval.toml", "count = ", 48, 128),
    ("experiments/cpu_starvation.toml", "count = ", 50, 100),
    ("experiments/bootstrap.toml", "n = [", 49, 119),
    ("experiments/flip_flop.toml", "n = [", 50, 100),
    ("outages/upgrade_in_steps.toml", "count = ", 60, 120),
];

fn with_scaled_hosts(name: &str, text: String) -> String {
    let Some((_, key, least, full)) = SCALED_HOSTS.iter().find(|(file, ..)| *file == name) else {
        return text;
    };
    let hosts = shoal_testkit::sized(*least, *full);
    println!("{name} runs with {hosts} hosts instead of {full}");
    let (before, after) =
        text.rsplit_once(&format!("\n{key}{full}")).expect("the file has that number of hosts");
    format!("{before}\n{key}{hosts}{after}")
}

/// Each scenario with its path below `simulations`. `edit` gets that path and the text of the file.
fn files(edit: fn(&str, String) -> String) -> Vec<(String, ScenarioFile)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = Vec::new();
    for folder in FOLDERS {
        for entry in std::fs::read_dir(root.join(folder)).expect("the folder is there") {
            let name = entry.expect("it can be listed").file_name();
            let path = format!("{folder}{}", name.display());
            if path.ends_with(".toml") {
                let text = std::fs::read_to_string(root.join(&path)).expect("a scenario file can be read");
                let file = parse(&format!("simulations/{path}"), &edit(&path, text));
                files.push((path, file.unwrap_or_else(|error| panic!("{error}"))));
            }
        }
    }
    files.sort_by(|(left, _), (right, _)| left.cmp(right));
    files
}

#[test]
fn every_file_is_valid_and_has_a_description() {
    let files = files(|_, text| text);
    assert!(files.len() >= 13, "the twelve experiments and the swarm are there");
    for (path, file) in files {
        assert!(!file.about.is_empty(), "{path} says what it is about");
        if path.starts_with("experiments/") {
            assert!(!file.reproduces.is_empty() && !file.known.is_empty(), "{path}: whose figures?");
        }
        for point in file.grid.points().iter().chain(&file.grid.sample()) {
            file.scenario(point, Mode::Shoal, 1).unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

#[test]
fn sample_of_every_file_meets_its_expectations() {
    for (path, file) in files(with_scaled_hosts) {
        for (point, mode) in shoal_testkit::sample(runs(&file).unwrap_or_else(|error| panic!("{error}"))) {
            for seed in 1..=file.sample_seeds.min(shoal_testkit::scaled(SEEDS_MAX)) {
                let mut line =
                    format!("shoal simulate simulations/{path} --seed {{seed}} --mode {}", mode.word());
                for (name, value) in point.words() {
                    line.push_str(&format!(" --set {name}={value}"));
                }
                let scenario = file.scenario(&point, mode, seed).expect("it was checked");
                assert!(scenario.has_expectations(), "nothing is checked by {line}");
                scenario.replayed_by(&line).run(seed).assert_met();
            }
        }
    }
}

#[test]
fn examples_of_the_manual_meet_their_expectations() {
    let blocks = include_str!("../scenarios.md").split("```toml\n").skip(1);
    let examples = blocks.filter_map(|block| block.split("```").next()).filter(|it| it.contains("[expect]"));
    let files: Vec<_> =
        examples.map(|text| parse("example.toml", text).unwrap_or_else(|error| panic!("{error}"))).collect();
    assert!(files.len() >= 2, "the examples were found");
    for file in files {
        for (point, mode) in runs(&file).unwrap_or_else(|error| panic!("{error}")) {
            file.scenario(&point, mode, 1).expect("it was checked").run(1).assert_met();
        }
    }
}

#[test]
fn table_that_the_sample_cannot_exercise_is_an_error() {
    let text = r#"
        lasts = "5s"
        grid.n = [3, 4]
        grid_sample.n = [3]
        nodes = [{ count = "$n" }]
        expect."n=4".wrong_views = 0"#;
    let error = runs(&parse("example.toml", text).expect("valid")).expect_err("n=4 is not in the sample");
    assert!(error.contains(r#"[expect."n=4"]"#), "{error}");
}

/// The runs for a file: the first and the last point of its sample, which are usually the mildest and the most
/// severe, and the fewest others that exercise the remaining tables of expectations.
fn runs(file: &ScenarioFile) -> Result<Vec<(Point, Mode)>, String> {
    let warnings =
        [file.idle_parts(), file.doubtful_parts(&[])].map(|it| it.expect("it was checked")).concat();
    if let Some(warning) = warnings.first() {
        return Err(warning.to_string());
    }
    let sample = file.grid.sample();
    let unchecked = |(point, mode): &(Point, Mode)| {
        file.unchecked_tables(std::slice::from_ref(point), &[*mode]).unwrap_or_else(|error| panic!("{error}"))
    };
    let mut runs: Vec<_> = [&sample[0], &sample[sample.len() - 1]].map(|it| (it.clone(), Mode::Shoal)).into();
    runs.dedup();
    let candidates: Vec<_> =
        sample.iter().flat_map(|point| file.modes.iter().map(|mode| (point.clone(), *mode))).collect();
    let mut open = file.unchecked_tables(&[], &[]).map_err(|error| error.to_string())?;
    runs.retain(|run| file.is_swarm || unchecked(run) != open);
    loop {
        open.retain(|table| runs.iter().all(|run| unchecked(run).contains(table)));
        if open.is_empty() {
            return Ok(runs);
        }
        let left_by = |run: &&(Point, Mode)| unchecked(run).iter().filter(|it| open.contains(it)).count();
        let best = candidates.iter().min_by_key(left_by).filter(|best| left_by(best) < open.len());
        let error = || format!("{}: no run of the sample exercises {}", file.name, open.join(", "));
        runs.push(best.ok_or_else(error)?.clone());
    }
}
