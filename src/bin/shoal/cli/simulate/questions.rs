//! `shoal simulate FILE --what`: runs each question, then its remedy, and prints the answers.

use super::compare::FigureColumn;
use super::plan::{PlanOptions, PlannedScenario};
use super::reports::{Results, io_failure, write_files};
use super::{Simulate, compare, outcome, run_planned, summary};
use crate::cli::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use serde_json::{Value, json};
use shoal_simulator::questions::{FigureSource, Rehearsal};
use shoal_simulator::report::PagePreface;
use shoal_simulator::{file, report};
use std::path::Path;

/// Answers the questions of `args` about the cluster in the only file.
pub(super) fn answer(
    files: &[PlannedScenario],
    args: &Simulate,
    options: &PlanOptions<'_>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let [cluster] = files else {
        return Err(CliFailure::usage(format!("--what with {} files: expected one", files.len())));
    };
    let description = cluster.scenario(cluster.first(0))?;
    let mut asked = Vec::new();
    for (word, question) in &args.what {
        let rehearsal = question.rehearsal(&description);
        let rehearsal =
            rehearsal.map_err(|want| CliFailure::usage(format!("--what {word}: expected {want}")))?;
        let planned = cluster.asking(word, &name_of(word), &rehearsal.file(), options)?;
        asked.push((word, rehearsal, planned));
    }
    if cluster.file.has("faults") || cluster.file.has("load") {
        output.note("questions use the cluster of the file, without its [[faults]] and [[load]]");
    }
    if cluster.points.len() > 1 {
        output.note(format_args!("questions use {}; --set selects another point", cluster.points[0]));
    }
    let mut has_failed = false;
    for (word, rehearsal, planned) in &asked {
        let results = run(planned, &rehearsal.file(), args, output)?;
        let text = with_runs(&results, |runs| rehearsal.remedy_file(runs)).filter(|_| !results.has_failed());
        // A remedy can contradict other settings of the cluster.
        let remedy = text.and_then(|text| {
            Some((cluster.asking(word, &format!("{}-remedy", name_of(word)), &text, options).ok()?, text))
        });
        if let Some(out) = &args.out {
            remove_remedy_reports(out, word)?;
        }
        let better = remedy.as_ref().map(|(remedy, text)| run(remedy, text, args, output)).transpose()?;
        let mut runs = results.runs().chain(better.iter().flat_map(Results::runs)).map(|run| &run.record);
        if let Some(run) = runs.find(|run| !run.failures.is_empty()) {
            output.error(format_args!(
                "{word}: {}\nreplay: {}",
                run.failures.join("; "),
                planned.replay_of(run)
            ));
            has_failed = true;
            continue;
        }
        let answer = with_runs(&results, |runs| rehearsal.answer(runs));
        let advice = better.as_ref().and_then(|after| {
            with_runs(&results, |before| with_runs(after, |after| rehearsal.advice(before, after)))
        });
        let preface =
            PagePreface::of_question(&answer, advice.as_ref().map(|(Ok(it) | Err(it))| it.as_str()));
        if let Some(out) = &args.out {
            let page = report::html_with(&outcome::of(planned, &results), &preface);
            write_files(&out.join(&planned.file.name), &[("report.html", &page)])?;
        }
        if let Some(((remedy, _), after)) = remedy.as_ref().zip(better.as_ref()) {
            let place = (args.out.as_deref(), &*format!("{}-compare", name_of(word)));
            compare::write(
                &[(planned, &results), (remedy, after)],
                place,
                &preface,
                &["as it is", "with the change"],
            )?;
        }
        print(word, (&answer, &results), advice.zip(better.as_ref()), output)?;
    }
    if !output.is_json() {
        output.line(report::NOT_SIMULATED)?;
    }
    Ok(if has_failed { Exit::No } else { Exit::Done })
}

/// Calls `judge` with the metrics of each run.
fn with_runs<T>(results: &Results, judge: impl FnOnce(&[FigureSource<'_>]) -> T) -> T {
    let runs: Vec<_> = results.runs().map(|run| |name: &str| run.record.figures.get(name)).collect();
    judge(&Vec::from_iter(runs.iter().map(|run| run as FigureSource<'_>)))
}

/// The name of a question's directory.
fn name_of(question: &str) -> String {
    question.replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_end_matches('-').to_owned()
}

/// Runs one scenario. With `--out`, its `text` is saved as a file that runs by itself.
fn run(
    planned: &PlannedScenario,
    text: &str,
    args: &Simulate,
    output: &mut Output<'_>,
) -> Result<Results, CliFailure> {
    if let Some(out) = &args.out {
        let path = std::path::absolute(&planned.path).unwrap_or_else(|_| planned.path.clone());
        let text = format!("include = {}\n{text}", file::quoted(&path.to_string_lossy()));
        let dir = out.join(&planned.file.name);
        keep_earlier_scenario(&dir, &text, output)?;
        write_files(&dir, &[("scenario.toml", &text)])?;
    }
    Ok(run_planned(std::slice::from_ref(planned), args, false, output)?.remove(0))
}

/// Renames a `scenario.toml` that has another text, because somebody may have edited it.
fn keep_earlier_scenario(dir: &Path, text: &str, output: &mut Output<'_>) -> Result<(), CliFailure> {
    let path = dir.join("scenario.toml");
    if std::fs::read(&path).is_ok_and(|earlier| earlier != text.as_bytes()) {
        let mut names = (1_u64..).map(|number| dir.join(format!("scenario-{number}.toml")));
        let kept = names.find(|it| !it.exists()).expect("a directory has fewer files than there are numbers");
        std::fs::rename(&path, &kept).map_err(|error| io_failure("rename", &path, &error))?;
        output.note(format_args!("the earlier {} differs, and is now {}", path.display(), kept.display()));
    }
    Ok(())
}

/// Removes the reports about a remedy that an earlier run has left. They would advise what this run does not.
fn remove_remedy_reports(out: &Path, question: &str) -> Result<(), CliFailure> {
    for (part, name) in
        ["remedy", "compare"].into_iter().flat_map(|part| [(part, "report.html"), (part, "report.json")])
    {
        let path = out.join(format!("{}-{part}", name_of(question))).join(name);
        if path.exists() {
            std::fs::remove_file(&path).map_err(|error| io_failure("remove", &path, &error))?;
        }
    }
    Ok(())
}

/// `remedy` has the advice or the reason against it, and the runs with the remedy.
fn print(
    question: &str,
    (answer, results): (&str, &Results),
    remedy: Option<(Result<String, String>, &Results)>,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let runs = results.runs().count();
    let advised = remedy.as_ref().and_then(|(advice, after)| Some((advice.as_ref().ok()?, *after)));
    if output.is_json() {
        let figures = |results: &Results, value: fn(&Results, &str) -> Option<f64>| -> Value {
            Rehearsal::FIGURES.into_iter().filter_map(|name| Some((name, value(results, name)?))).collect()
        };
        let advised = advised.map(|(advice, after)| {
            json!({ "advice": advice, "figures": figures(after, Results::median), "worst": figures(after, Results::worst) })
        });
        let all = json!({
            "question": question,
            "answer": answer,
            "runs": runs,
            "figures": figures(results, Results::median),
            "worst": figures(results, Results::worst),
            "remedy": advised,
            "not_advised": remedy.as_ref().and_then(|(advice, _)| advice.as_ref().err()),
        });
        output.json_line(&all.to_string())?;
        return output.flush();
    }
    output.line(on_one_line(answer))?;
    if let Some((Ok(advice) | Err(advice), _)) = &remedy {
        output.line(on_one_line(advice))?;
    }
    let header = format!("MEDIAN OF {runs}");
    let mut columns: Vec<FigureColumn<'_>> = vec![(&header, results, Results::median)];
    columns.extend(advised.map(|(_, after)| ("BETTER", after, Results::median as _)));
    if runs > 1 {
        columns.push(("WORST", results, Results::worst));
        columns.extend(advised.map(|(_, after)| ("WORST IF BETTER", after, Results::worst as _)));
    }
    output.line(format_args!("\n{}\n", compare::table(&columns, &Rehearsal::FIGURES)))?;
    if let Some(groups) = summary::by_group(results).filter(|_| results.worst("requests_failed") > Some(0.0))
    {
        output.line(format_args!("groups of hosts, in the first run:\n{groups}\n"))?;
    }
    output.flush()
}
