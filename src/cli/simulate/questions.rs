//! `shoal simulate FILE --what`: runs each question, then its remedy, and prints the answers.

use super::plan::{PlanOptions, PlannedScenario};
use super::reports::{Results, write_files};
use super::{Simulate, compare, run_planned, summary};
use crate::cli::Exit;
use crate::cli::failure::CliFailure;
use crate::cli::output::Output;
use crate::sim::questions::Rehearsal;
use crate::sim::{file, report};
use serde_json::{Value, json};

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
        let text = rehearsal.remedy_file(&|name| results.median(name)).filter(|_| !results.has_failed());
        // A remedy can contradict other settings of the cluster.
        let remedy = text.and_then(|text| {
            Some((cluster.asking(word, &format!("{}-remedy", name_of(word)), &text, options).ok()?, text))
        });
        let mut better = None;
        if let Some((remedy, text)) = &remedy {
            let after = better.insert(run(remedy, text, args, output)?);
            let name = format!("{}-compare", name_of(word));
            compare::write(&[(planned, &results), (remedy, after)], args.out.as_deref(), &name)?;
        }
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
        print(word, rehearsal, &results, better.as_ref(), output)?;
    }
    if !output.is_json() {
        output.line(report::NOT_SIMULATED)?;
    }
    Ok(if has_failed { Exit::No } else { Exit::Done })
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
        write_files(&out.join(&planned.file.name), &[("scenario.toml", &text)])?;
    }
    Ok(run_planned(std::slice::from_ref(planned), args, false, output)?.remove(0))
}

fn print(
    question: &str,
    rehearsal: &Rehearsal,
    results: &Results,
    better: Option<&Results>,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let before = |name: &str| results.median(name);
    let answer = rehearsal.answer(&before);
    let advice =
        better.and_then(|after| Some((rehearsal.advice(&before, &|name| after.median(name))?, after)));
    let runs = results.runs().count();
    if output.is_json() {
        let figures = |results: &Results| -> Value {
            Rehearsal::FIGURES.into_iter().filter_map(|name| Some((name, results.median(name)?))).collect()
        };
        let remedy = advice.map(|(advice, after)| json!({ "advice": advice, "figures": figures(after) }));
        let all = json!({ "question": question, "answer": answer, "runs": runs, "figures": figures(results), "remedy": remedy });
        output.json_line(&all.to_string())?;
        return output.flush();
    }
    output.line(crate::cli::table::on_one_line(&answer))?;
    let header = format!("MEDIAN OF {runs}");
    let table = match advice {
        Some((advice, after)) => {
            output.line(crate::cli::table::on_one_line(&advice))?;
            compare::table(&[&header, "BETTER"], &[results, after], &Rehearsal::FIGURES)
        }
        None => compare::table(&[&header], &[results], &Rehearsal::FIGURES),
    };
    output.line(format_args!("\n{table}\n"))?;
    if let Some(groups) = summary::by_group(results).filter(|_| before("requests_failed") > Some(0.0)) {
        output.line(format_args!("{groups}\n"))?;
    }
    output.flush()
}
