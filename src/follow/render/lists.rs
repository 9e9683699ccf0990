//! Lets templates gather long lists.
//!
//! A template gathers a list by adding to it in a loop: `{% set n.all = n.all + [x] %}`. minijinja copies the whole list
//! at every 32nd addition, so the time grows with the square of the length, and 50,000 elements use up the fuel. Here the
//! sum of two lists shares its structure with both.
//!
//! minijinja has no hook for `+`. So [`share`] makes each addition of a compiled template call [`join`] first. Whatever
//! that does not add, such as numbers and texts, minijinja adds as before.

use imbl::Vector;
use minijinja::machinery::{Instruction, Instructions};
use minijinja::value::{Enumerator, Object, ObjectRepr, Rest, Value, ValueKind};
use std::sync::Arc;

/// The name under which additions call [`join`]. No template can use it.
pub(super) const JOIN: &str = "+";

/// Sums of shorter lists are copied. A longer list is left to minijinja, which does not copy it until something was
/// added to it.
const SHORT: usize = 64;
/// Longer sums are left to minijinja. This also keeps lengths from overflowing.
const LENGTH_MAX: usize = 1 << 32;

/// A sum of lists.
#[derive(Debug)]
struct Sum(Vector<Value>);

impl Object for Sum {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.0.get(key.as_usize()?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(self.0.len())
    }
}

/// Replaces each addition by a jump to code that adds lists itself.
pub(super) fn share(code: &mut Instructions<'_>) {
    let is_addition = |at: &u32| matches!(code.get(*at), Some(Instruction::Add));
    let end = (0..).find(|at| code.get(*at).is_none()).unwrap_or_default();
    let additions: Vec<u32> = (0..end).filter(is_addition).collect();
    if additions.is_empty() {
        return;
    }
    // The code of the template ends here and must not run into what follows.
    let last = code.add(Instruction::Jump(0));
    for at in additions {
        let line = code.get_line(at).and_then(|line| u16::try_from(line).ok()).unwrap_or_default();
        // `join` returns a list of three values, of which the first is on top of the stack after it was unpacked: whether
        // they are added, the second operand, and the first operand or the sum.
        let begin = code.add_with_line(Instruction::CallFunction(JOIN, Some(2)), line);
        code.add(Instruction::UnpackList(3));
        code.add(Instruction::JumpIfFalse(begin + 5));
        code.add(Instruction::DiscardTop);
        code.add(Instruction::Jump(at + 1));
        code.add(Instruction::Add);
        code.add(Instruction::Jump(at + 1));
        set(code, at, begin);
    }
    let end = (last..).find(|at| code.get(*at).is_none()).unwrap_or_default();
    set(code, last, end);
}

fn set(code: &mut Instructions<'_>, at: u32, target: u32) {
    if let Some(instruction) = code.get_mut(at) {
        *instruction = Instruction::Jump(target);
    }
}

/// Adds two lists. The result is for the code that [`share`] writes.
pub(super) fn join(operands: Rest<Value>) -> Value {
    let [a, b] = operands.as_slice() else { return Value::UNDEFINED };
    match sum(a, b) {
        Some(sum) => Value::from(vec![Value::from(true), Value::from(()), Value::from_object(Sum(sum))]),
        None => Value::from(vec![Value::from(false), b.clone(), a.clone()]),
    }
}

fn sum(a: &Value, b: &Value) -> Option<Vector<Value>> {
    let length = length(a)?.checked_add(length(b)?)?;
    let parts = (a.downcast_object_ref::<Sum>(), b.downcast_object_ref::<Sum>());
    let is_gathered = [a, b].iter().any(|list| list.kind() == ValueKind::Iterable);
    if length > LENGTH_MAX || (matches!(parts, (None, None)) && length > SHORT && !is_gathered) {
        return None;
    }
    match parts {
        (Some(a), Some(b)) if b.0.len() > SHORT => {
            let mut sum = a.0.clone();
            sum.append(b.0.clone());
            Some(sum)
        }
        // For a few elements this is much faster than to append a list.
        (Some(a), _) => {
            let mut sum = a.0.clone();
            elements(b)?.into_iter().for_each(|element| sum.push_back(element));
            Some(sum)
        }
        (None, Some(b)) => {
            let mut sum = b.0.clone();
            elements(a)?.into_iter().rev().for_each(|element| sum.push_front(element));
            Some(sum)
        }
        (None, None) => Some(elements(a)?.into_iter().chain(elements(b)?).collect()),
    }
}

/// The length of a list; `None` for other values and for lists of unknown length.
fn length(value: &Value) -> Option<usize> {
    let is_list = matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable) && !value.is_tuple();
    value.len().filter(|_| is_list)
}

/// The elements of a list; `None` if one of them is an error, which minijinja reports.
fn elements(list: &Value) -> Option<Vec<Value>> {
    let valid = |element: Value| (element.kind() != ValueKind::Invalid).then_some(element);
    list.try_iter().ok()?.map(valid).collect()
}

#[cfg(test)]
mod tests {
    use crate::follow::render::escape::EscapeFormat;
    use crate::follow::render::message::{RenderJob, WorkerOutcome};
    use crate::follow::render::template::Renderer;

    fn render(source: &str) -> Result<String, String> {
        let job = RenderJob { name: "t".to_owned(), source: source.to_owned(), format: EscapeFormat::Plain };
        match Renderer::new(job).render() {
            (_, Some(text)) => Ok(text),
            (reply, None) => match reply.outcome {
                WorkerOutcome::Failed(problem) => Err(problem),
                _ => Err("no text".to_owned()),
            },
        }
    }

    #[test]
    fn lists_of_any_kind_are_added_in_order() {
        for (sum, expected) in [
            ("[1, 2] + [3]", "[1, 2, 3]"),
            ("([1] + [2]) + ([3] + [4])", "[1, 2, 3, 4]"),
            ("[0] + ([1] + [2])", "[0, 1, 2]"),
            ("([1] + [2])[1]", "2"),
            ("([1] + [2])[-1]", "2"),
            ("([1] + [2])|length", "2"),
            ("(range(100) + [100])|last", "100"),
            ("([0] * 100 + [7] + [8])|sum", "15"),
            ("([3] + [1])|sort|join('-')", "1-3"),
            ("([1] + [2]) == [1, 2]", "True"),
            ("(1, 2) + (3,)", "(1, 2, 3)"),
            ("1 + 2", "3"),
            ("1.5 + 2", "3.5"),
            ("'a' + 'b'", "ab"),
        ] {
            assert_eq!(render(&format!("{{{{ {sum} }}}}")), Ok(expected.to_owned()), "{sum}");
        }
    }

    #[test]
    fn impossible_additions_name_their_line() {
        for sum in ["1 + 'a'", "[1] + 2", "[1] + (2, 3)"] {
            let problem = render(&format!("a\n{{{{ {sum} }}}}\nb")).expect_err("is refused");
            assert!(problem.starts_with("t:2: ") && problem.contains("+ operator"), "{sum}: {problem}");
        }
    }

    #[test]
    fn additions_work_in_macros_loops_and_conditions() {
        let source = "{% macro more(x) %}{{ x + 1 }}{% endmacro %}{% set n = namespace(all=[]) %}\
                      {% for i in range(3) %}{% if i + 1 > 1 %}{% set n.all = n.all + [more(i)] %}{% endif %}{% endfor %}\
                      {{ n.all|join(' ') }}";
        assert_eq!(render(source), Ok("2 3".to_owned()));
    }

    #[test]
    fn gathers_more_elements_than_copies_would_allow() {
        for step in ["n.all + [i]", "[i] + n.all"] {
            let source = format!(
                "{{% set n = namespace(all=[]) %}}{{% for h in range(600) %}}{{% for i in range(100) %}}\
                 {{% set n.all = {step} %}}{{% endfor %}}{{% endfor %}}{{{{ n.all|length }}}}"
            );
            assert_eq!(render(&source), Ok("60000".to_owned()), "{step}");
        }
    }
}
