//! The HTML report: one self-contained page.
//!
//! Styles and charts are inline. The page has no scripts and loads nothing. It follows the light or dark
//! colour scheme of the reader's system. Names and texts from scenarios are escaped.

mod charts;
mod parts;
mod titles;

use super::summary::Summary;
use super::{Outcome, Run, palette};
use charts::Section;
use minijinja::value::Serde;
use minijinja::{Environment, Value, context};
use parts::{Bars, FailedRun, PublishedResult, TextGrid, Tile};
use serde::Serialize;

const PAGE: &str = include_str!("html/page.html");
const STYLE: &str = include_str!("html/page.css");
/// Largest number of failed runs that are listed.
const FAILURES_MAX: usize = 50;
/// Largest number of modes whose curves over time are drawn.
const DRAWN_MAX: usize = 4;

/// What a page says before its measurements.
#[derive(Debug, Clone, Default, Serialize)]
pub struct PagePreface {
    /// The first sentence of an answer, and the others.
    premise: String,
    answer: String,
    advice: String,
    not_checked: Vec<String>,
    warnings: Vec<String>,
}

impl PagePreface {
    /// For a question: its answer, and what is said about its remedy.
    pub fn of_question(answer: &str, advice: Option<&str>) -> Self {
        let (premise, answer) = answer.split_once(". ").unwrap_or((answer, ""));
        let advice = advice.unwrap_or_default().to_owned();
        Self { premise: premise.to_owned(), answer: answer.to_owned(), advice, ..Self::default() }
    }

    /// For a scenario file: what its runs did not check.
    pub fn of_scenario(not_checked: &[String]) -> Self {
        Self { not_checked: not_checked.to_vec(), ..Self::default() }
    }

    /// Adds reasons why the results may mislead.
    #[must_use]
    pub fn with_warnings(self, warnings: Vec<String>) -> Self {
        Self { warnings, ..self }
    }
}

/// The data for the page's template.
#[derive(Serialize)]
struct ReportPage<'a> {
    preface: &'a PagePreface,
    name: &'a str,
    about: &'a str,
    reproduces: &'a str,
    ok: bool,
    is_judged: bool,
    not_simulated: &'static str,
    groups: Option<TextGrid>,
    verdict: String,
    facts: Vec<String>,
    tiles: Vec<Tile>,
    failures: Vec<FailedRun>,
    more_failures: usize,
    known: Vec<PublishedResult>,
    comparison: Option<TextGrid>,
    points: Option<TextGrid>,
    sections: Vec<Section>,
    bars: Vec<Bars>,
    figures: TextGrid,
    replay: &'a str,
}

/// Renders `outcome` as an HTML page.
pub fn html(outcome: &Outcome) -> String {
    html_with(outcome, &PagePreface::default())
}

/// Like [`html`], with a preface.
pub fn html_with(outcome: &Outcome, preface: &PagePreface) -> String {
    let (summary, modes) = (Summary::of(outcome), Summary::by_mode(outcome));
    let failed: Vec<&Run> = outcome.runs.iter().filter(|run| !run.is_ok()).collect();
    let mut sections = vec![charts::distributions(&modes)];
    for mode in modes.groups.iter().take(DRAWN_MAX) {
        sections.extend(charts::over_time(mode, modes.groups.len() > 1));
    }
    sections.retain(|section| !section.charts.is_empty());
    let several = summary.groups.len() > 1;
    let page = ReportPage {
        preface,
        name: &outcome.name,
        about: &outcome.about,
        reproduces: &outcome.reproduces,
        ok: failed.is_empty() && !outcome.runs.is_empty(),
        is_judged: !failed.is_empty() || parts::expects_anything(outcome),
        not_simulated: super::NOT_SIMULATED,
        groups: parts::groups(&modes),
        verdict: parts::verdict(outcome, failed.len()),
        facts: parts::facts(outcome, &summary),
        tiles: parts::tiles(&modes),
        failures: failed.iter().take(FAILURES_MAX).map(|run| parts::failure(run, several)).collect(),
        more_failures: failed.len().saturating_sub(FAILURES_MAX),
        known: parts::known(outcome, &modes),
        comparison: (modes.groups.len() > 1).then(|| parts::side_by_side(&modes)),
        points: (summary.groups.len() > modes.groups.len()).then(|| parts::points(&summary)),
        sections,
        bars: parts::bars(&modes),
        figures: parts::figures(&modes),
        replay: outcome.runs.first().map_or("", |run| &run.replay),
    };
    let mut environment = Environment::new();
    environment.add_template("page.html", PAGE).expect("the page's template is valid");
    let template = environment.get_template("page.html").expect("it was added one line above");
    let style = format!("{}{STYLE}", palette::css());
    let context = context! { page => Value::from(Serde(&page)), style };
    let page = template.render(context).expect("the page's template names only what it is given");
    crate::model::visible(&page).into_owned()
}
