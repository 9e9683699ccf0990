//! Renders templates with minijinja and catalog data, and escapes registered text.
//!
//! minijinja escapes every value that a template prints, unless the value is marked as safe. Here registered
//! text must be escaped and the template's own text must not. So the string constants of a template are
//! marked as safe after it was compiled. Expressions that join both keep them apart: `i.id ~ " \"x\""`
//! escapes the first part alone. This needs minijinja's `unstable_machinery`, because the compiled constants
//! are not accessible otherwise. `Cargo.toml` pins the version of minijinja for that reason.

use super::depth;
use super::escape::{self, EscapeFormat, Unwritable};
use super::functions;
use super::lists;
use super::message::{OUTPUT_BYTES_MAX, RenderJob, WorkerOutcome, WorkerReply};
use super::rows::Rows;
use super::table::{TemplateData, TemplateTopic};
use minijinja::machinery::{self, CompiledTemplate, Instruction, TemplateConfig};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Tuple, Value, ValueKind};
use minijinja::{AutoEscape, Environment, Error, Output, State, UndefinedBehavior, escape_formatter};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// minijinja's fuel for one render: enough for some ten million steps, and 64 bytes of memory for each.
const FUEL: u64 = 20_000_000;
/// Maximum length of the source line in an error message.
const LINE_CHARS_MAX: usize = 160;
/// Maximum number of attempts. Each one leaves out more rows than the one before.
const ATTEMPTS_MAX: usize = 16;

/// The catalog data, shared by the functions of a template.
#[derive(Debug, Clone)]
pub(super) struct SharedRows(Arc<Mutex<Rows>>);

impl SharedRows {
    pub(super) fn lock(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Renders one template.
pub(super) struct Renderer {
    job: RenderJob,
    rows: SharedRows,
    environment: Environment<'static>,
}

impl Renderer {
    pub(super) fn new(job: RenderJob) -> Self {
        let format = job.format;
        let rows = SharedRows(Arc::new(Mutex::new(Rows::new(format))));
        let mut environment = Environment::new();
        environment.set_formatter(move |out, state, value| show(format, out, state, value));
        // A misspelled name is an error, but `if` can still test for a missing key.
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        environment.set_fuel(Some(FUEL));
        functions::add(&mut environment, format, &rows);
        environment.add_function(lists::JOIN, lists::join);
        let source = without_spaces_after_blocks(&escape::without_marks(&job.source));
        Self { job: RenderJob { source, ..job }, rows, environment }
    }

    /// Accepts a message with answers.
    pub(super) fn add_answers(&mut self, message: &[u8]) -> io::Result<()> {
        let text = escape::without_marks(std::str::from_utf8(message).map_err(io::Error::other)?);
        let answers: Vec<(TemplateTopic, TemplateData)> = serde_json::from_str(&text)?;
        let mut rows = self.rows.lock();
        answers.into_iter().for_each(|(topic, answer)| rows.put(topic, answer));
        Ok(())
    }

    /// Renders with the answers that are known.
    pub(super) fn render(&mut self) -> (WorkerReply, Option<String>) {
        let mut left_out = Vec::new();
        let rendered = self.try_render(&mut left_out);
        let missing = self.rows.lock().take_missing();
        let (outcome, text) = match rendered {
            // Without these answers, any other result is worthless.
            _ if !missing.is_empty() => (WorkerOutcome::Missing(missing), None),
            Ok(text) if text.len() as u64 > OUTPUT_BYTES_MAX => {
                let most = OUTPUT_BYTES_MAX >> 20;
                (
                    WorkerOutcome::Failed(format!("{}: its output has more than {most} MiB", self.job.name)),
                    None,
                )
            }
            Ok(text) => (WorkerOutcome::Rendered { left_out }, Some(text)),
            Err(problem) => (WorkerOutcome::Failed(problem), None),
        };
        (WorkerReply { asked: self.rows.lock().take_asked(), outcome }, text)
    }

    /// Renders, and leaves out rows until every character can be written where the template puts it.
    fn try_render(&self, left_out: &mut Vec<String>) -> Result<String, String> {
        let RenderJob { name, source, format } = &self.job;
        let syntax = syntax();
        depth::check(source, &syntax)
            .map_err(|(line, error_text)| describe(name, source, Some(line), &error_text))?;
        let failed = |error: &Error| describe(name, source, error.line(), &error_text(error));
        let config =
            TemplateConfig { syntax_config: syntax, default_auto_escape: Arc::new(|_| AutoEscape::None) };
        let mut template = CompiledTemplate::new(name, source, &config).map_err(|error| failed(&error))?;
        mark_constants(*format, &mut template);
        lists::share(&mut template.instructions);
        let mut problem = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            self.rows.lock().begin();
            let mut text = String::new();
            let escape = AutoEscape::Custom(format.name().into());
            let (code, blocks) = (&template.instructions, &template.blocks);
            let mut output = machinery::make_string_output(&mut text);
            let ended =
                machinery::eval(&self.environment, code, Value::from(()), blocks, &mut output, escape);
            ended.map_err(|error| failed(&error))?;
            let refused = match format.resolve(text) {
                Ok(text) => return Ok(text),
                Err(refused) => refused,
            };
            let Unwritable { character, line, .. } = &refused[0];
            problem = format!(
                "{} cannot write {character:?} where the template puts it, in line {line} of the new file",
                format.name()
            );
            let mut rows = self.rows.lock();
            let names =
                if attempt < ATTEMPTS_MAX / 2 { rows.leave_out(&refused) } else { rows.leave_out_all() };
            if names.is_empty() {
                break;
            }
            left_out.extend(names.iter().map(|row| format!("{row}: {problem}")));
        }
        Err(format!("{name}: {problem}"))
    }
}

/// Removes the spaces after a block or comment that is alone in its line. Editors do not show them, and they would leave
/// an empty line.
fn without_spaces_after_blocks(source: &str) -> String {
    let mut is_raw = false;
    let lines = source.split_inclusive('\n').flat_map(|line| {
        let (text, end) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
        let was_raw = is_raw;
        for block in text.split("{%").skip(1).filter_map(|rest| rest.split("%}").next()) {
            let word = block.trim_matches([' ', '-', '+']);
            is_raw = word == "raw" || is_raw && word != "endraw";
        }
        let is_only = |open: &str, close: &str| {
            text.trim()
                .strip_prefix(open)
                .and_then(|rest| rest.split_once(close))
                .is_some_and(|(_, after)| after.is_empty())
        };
        let is_alone = !(was_raw && is_raw) && (is_only("{%", "%}") || is_only("{#", "#}"));
        [if is_alone { text.trim_end() } else { text }, end]
    });
    lines.collect()
}

fn syntax() -> SyntaxConfig {
    let syntax =
        SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
    syntax.expect("the delimiters are the usual ones")
}

fn error_text(error: &Error) -> String {
    match error.detail() {
        Some(detail) => format!("{}: {detail}", error.kind()),
        None => error.kind().to_string(),
    }
}

const GO_HINT: &str = "\nthis looks like a Go template, as for consul-template; write Jinja instead: \
    {% for i in service(\"web\") %}{{ i.address }}:{{ i.port }}{% endfor %} (docs/reference/templates.md)";

/// Whether any action has Go's syntax: a comment, a variable, a field, a keyword or a call without parentheses. A template with
/// Jinja's statements may only be writing such text, as Prometheus's rules need, so there only the `failed` line counts.
fn is_go_template(source: &str, failed: &str) -> bool {
    let action = r#"\{\{-?\s*(/\*|[$.]|(range|with|if|define|template|block)\s|(end|else)\s*-?\}\}|\w+\s+(\(\w+\s+)?["`$.])"#;
    regex::Regex::new(action).expect("is valid").is_match(if source.contains("{%") { failed } else { source })
}

/// Formats an error that begins with `name:line` and shows that line.
fn describe(name: &str, source: &str, line: Option<usize>, error_text: &str) -> String {
    let Some(line) = line else { return format!("{name}: {error_text}") };
    match source.lines().nth(line.saturating_sub(1)) {
        Some(text) => {
            let shown: String = text.trim_end().chars().take(LINE_CHARS_MAX).collect();
            let hint =
                if error_text.contains("syntax") && is_go_template(source, text) { GO_HINT } else { "" };
            format!("{name}:{line}: {error_text}\n  {line} | {shown}{hint}")
        }
        None => format!("{name}:{line}: {error_text}"),
    }
}

/// Marks those string constants of the template as safe that have special characters.
fn mark_constants(format: EscapeFormat, template: &mut CompiledTemplate<'_>) {
    let mut at = 0;
    while let Some(instruction) = template.instructions.get_mut(at) {
        if let Instruction::LoadConst(value) = instruction
            && let Some(safe) = marked_safe(format, value)
        {
            *value = safe;
        }
        at += 1;
    }
}

/// Returns `value` with its texts marked as safe, or `None` if there is nothing to mark.
fn marked_safe(format: EscapeFormat, value: &Value) -> Option<Value> {
    if let Some(text) = value.as_str() {
        return format.has_special(text).then(|| Value::from_safe_string(text.to_owned()));
    }
    let or_same = |item: &Value| marked_safe(format, item).unwrap_or_else(|| item.clone());
    if value.is_kwargs() {
        let arguments = Kwargs::try_from(value.clone()).ok()?;
        let names: Vec<String> = arguments.args().map(str::to_owned).collect();
        let pairs = names.into_iter().filter_map(|name| {
            let item = arguments.peek::<Value>(&name).ok()?;
            Some((name, or_same(&item)))
        });
        return Some(Value::from(pairs.collect::<Kwargs>()));
    }
    let items = || value.try_iter().into_iter().flatten();
    match value.kind() {
        ValueKind::Seq if value.is_tuple() => {
            Some(Value::from(Tuple::new(items().map(|item| or_same(&item)).collect())))
        }
        ValueKind::Seq => Some(items().map(|item| or_same(&item)).collect()),
        ValueKind::Map => {
            let pair = |key: Value| {
                let item = value.get_item(&key).unwrap_or_default();
                (or_same(&key), or_same(&item))
            };
            Some(Value::from(items().map(pair).collect::<BTreeMap<Value, Value>>()))
        }
        _ => None,
    }
}

/// Writes the value of `{{ ... }}`.
fn show(
    format: EscapeFormat,
    out: &mut Output<'_>,
    state: &mut State<'_, '_>,
    value: &Value,
) -> Result<(), Error> {
    // consul-template calls a function without parentheses, as in `{{ services }}`.
    if value.kind() == ValueKind::Plain {
        let problem = "cannot print a function: expected a call with parentheses, such as services()";
        return Err(Error::new(minijinja::ErrorKind::InvalidOperation, problem));
    }
    // The template chose `{% autoescape false %}` or "html".
    if !matches!(state.auto_escape(), AutoEscape::Custom(_)) {
        return escape_formatter(out, state, value);
    }
    match value.kind() {
        ValueKind::String if value.is_safe() => out.write_str(value.as_str().unwrap_or_default())?,
        ValueKind::String => out.write_str(&format.mark(value.as_str().unwrap_or_default()))?,
        ValueKind::Seq | ValueKind::Map | ValueKind::Iterable => {
            out.write_str(&mark_strings(format, &value.to_string(), false))?;
        }
        _ => write!(out, "{value}")?,
    }
    Ok(())
}

/// Marks the text inside the quotes of a printed list or map. With `keeps_escapes`, the quotes and escapes
/// are those of JSON, which all formats read alike.
pub(super) fn mark_strings(format: EscapeFormat, text: &str, keeps_escapes: bool) -> String {
    let mut out = String::with_capacity(text.len());
    let (mut quote, mut escaping) = (None, false);
    for c in text.chars() {
        match quote {
            None => {
                quote = matches!(c, '"' | '\'').then_some(c);
                out.push(c);
            }
            Some(end) if c == end && !escaping => {
                quote = None;
                out.push(c);
            }
            Some(_) if keeps_escapes && (escaping || c == '\\') => out.push(c),
            Some(_) => out.push_str(&format.mark(c.encode_utf8(&mut [0; 4]))),
        }
        escaping = quote.is_some() && c == '\\' && !escaping;
    }
    out
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests;
