//! Works out from the source of a pattern which groups are meant for numbers, and which lines the pattern is meant for.

use crate::units;
use regex::Regex;
use regex_syntax::ast::{self, Ast};
use std::ops::Range;

/// A number in any notation. At most one colon, so that timestamps do not match.
const ANY_NUMBER: &str = concat!(
    r"[-+−<>~]?[.,]?[0-9]+(?::[0-9]{2})?(?:[.,'’_\u{a0}\u{202f}\u{2009}\u{fffd}][0-9]+|\x20[0-9]{3})*",
    r"(?:[eED][-+]?[0-9]+)?(?:[kKMGT]i?)??|[-+]?(?i-u:\b(?:nan|inf|infinity)\b)",
);
/// What programs print in place of a missing number. Fortran prints asterisks for one that is too wide.
const PLACEHOLDER: &str = r"|(?i-u:\b(?:n/a|null|none)\b)|\*{3,}";
/// A duration up to its last unit: `1m10`, `1 min 50`, `1:02:03`.
const DURATION: &str =
    r"|(?:[0-9]+(?::|\x20?(?:d|days?|h|hrs?|hours?|m|mins?|minutes?),?\x20?))+[0-9][0-9.,]*";
/// The prefix of a unit.
const PREFIX: &str = "(?:[kKMGT]i?)";
/// Pieces of a pattern that do not say where a number starts or ends.
const WILDCARDS: [&str; 5] = [".*", ".+", ".*?", ".+?", r"\b"];
/// Characters that can join two runs of digits. U+FFFD stands for a separator in another encoding; `m` occurs in `1m30s`.
const MARKS: [char; 11] = [',', '.', ':', '\'', '’', '_', '\u{a0}', '\u{202f}', '\u{2009}', '\u{fffd}', 'm'];

/// A capture group.
pub(super) struct Group {
    /// It accepts integers only.
    pub(super) integer: bool,
    pub(super) wildcard_before: bool,
    pub(super) wildcard_after: bool,
}

/// What the source of a pattern reveals.
pub(super) struct Analysis {
    pub(super) groups: Vec<Group>,
    /// The pattern with its numbers in any notation and its units at any scale. `None` if no group is numeric.
    pub(super) relaxed: Option<Regex>,
    /// The pattern has literal text other than units, so a relaxed match is certain to be a line that the user meant.
    pub(super) has_label: bool,
    /// The [`MARKS`] that the pattern does not use as field separators.
    pub(super) marks: Vec<char>,
}

/// Byte positions in the source of a pattern.
#[derive(Default)]
struct Outline {
    /// Each capture group, with and without its parentheses.
    groups: Vec<(Range<usize>, Range<usize>)>,
    literals: Vec<(Range<usize>, char)>,
}

impl Outline {
    fn add(&mut self, ast: &Ast) {
        let range = |span: &ast::Span| span.start.offset..span.end.offset;
        match ast {
            Ast::Literal(literal) => self.literals.push((range(&literal.span), literal.c)),
            Ast::Repetition(repetition) => self.add(&repetition.ast),
            Ast::Concat(concat) => concat.asts.iter().for_each(|ast| self.add(ast)),
            Ast::Alternation(alternation) => alternation.asts.iter().for_each(|ast| self.add(ast)),
            Ast::Group(group) => {
                self.groups
                    .extend(group.is_capturing().then(|| (range(&group.span), range(group.ast.span()))));
                self.add(&group.ast);
            }
            _ => {}
        }
    }
}

pub(super) fn analyse(source: &str) -> Analysis {
    let mut outline = Outline::default();
    if let Ok(ast) = ast::parse::Parser::new().parse(source) {
        outline.add(&ast);
    }
    let (mut groups, mut numeric, mut edits) = (Vec::new(), Vec::new(), Vec::new());
    for (outer, inner) in outline.groups {
        let alone = Regex::new(&format!("^(?:{})$", &source[inner.clone()])).ok();
        let accepts = |text: &str| alone.as_ref().is_some_and(|regex| regex.is_match(text));
        // A group that accepts only some numbers, such as `([0-3])`, is a filter and stays as it is.
        let accepts_all =
            |fraction: &str| ["0", "987654"].iter().all(|whole| accepts(&format!("{whole}{fraction}")));
        let fractional = [".5", ".50", ".500", ",5"].into_iter().any(accepts_all);
        let is_numeric = (fractional || accepts_all("")) && !accepts("a");
        groups.push(Group {
            integer: is_numeric && !fractional,
            wildcard_before: WILDCARDS.iter().any(|wildcard| source[..outer.start].ends_with(wildcard)),
            wildcard_after: WILDCARDS.iter().any(|wildcard| source[outer.end..].starts_with(wildcard)),
        });
        if is_numeric {
            edits.extend(relax_unit(source, outer.end));
            numeric.push((outer, inner));
        }
    }
    let mut literals = outline.literals;
    literals.retain(|(at, _)| !numeric.iter().any(|(group, _)| group.contains(&at.start)));
    literals.retain(|(at, _)| !edits.iter().any(|(unit, _)| unit.contains(&at.start)));
    let has_label = literals.iter().any(|(_, c)| c.is_alphabetic());
    for (outer, inner) in &numeric {
        // Whatever follows `rate:` or `rate=` is the value.
        let before = source[..outer.start].replace(r"\s", " ");
        let follows_key =
            before.trim_end_matches([' ', '+', '*']).ends_with([':', '=']) && !before.ends_with("(?:");
        let other = match (has_label, follows_key) {
            (true, true) => r"|\S+",
            (true, false) => PLACEHOLDER,
            (false, _) => "",
        };
        let is_time = units::may_be_time(&source[word_after(source, outer.end)]);
        let duration = if is_time { DURATION } else { "" };
        edits.push((inner.end..inner.end, format!("|{ANY_NUMBER}{duration}{other}")));
        edits.extend(relax_padding(&source[..outer.start], &literals));
    }
    edits.sort_by_key(|(at, _)| at.start);
    let mut relaxed = source.to_owned();
    edits.into_iter().rev().for_each(|(at, text)| relaxed.replace_range(at, &text));
    // The colon of `rate: ` and the comma of `done, ` are punctuation, not separators.
    let separates = |(at, _): &&(Range<usize>, char)| {
        let before = source[..at.start].replace(r"\d", "0");
        !before.ends_with(char::is_alphabetic)
            && !source[at.end..].starts_with(|c: char| c == ' ' || c.is_alphabetic())
    };
    let separators: Vec<char> = literals.iter().filter(separates).map(|(_, c)| *c).collect();
    let marks = MARKS.into_iter().filter(|mark| !separators.contains(mark)).collect();
    Analysis { groups, relaxed: Regex::new(&relaxed).ok().filter(|_| !numeric.is_empty()), has_label, marks }
}

/// An edit that lets the number after this part of a pattern be right-aligned.
fn relax_padding(before: &str, literals: &[(Range<usize>, char)]) -> Option<(Range<usize>, String)> {
    let mut start = before.len();
    while let Some((at, _)) = literals.iter().find(|(at, c)| at.end == start && *c == ' ') {
        start = at.start;
    }
    let label = &before[..start];
    let is_delimited = label.ends_with('^')
        || label.ends_with(r"\s")
        || literals.iter().any(|(at, c)| at.end == start && ":=([|;\t".contains(*c));
    // Directly after a word, padding changes the meaning: `cpu0` and `cpu  0`.
    let padding = if is_delimited { r"\s*" } else { r"\s+" };
    (is_delimited || start < before.len()).then(|| (start..before.len(), padding.to_owned()))
}

/// Position of the word after the group that ends at `end`; empty if there is none.
fn word_after(source: &str, end: usize) -> Range<usize> {
    let rest = source[end..].trim_start_matches(r"\s").trim_start_matches([' ', '+', '*', '?']);
    let start = source.len() - rest.len();
    start..start + rest.find(|c: char| !c.is_alphabetic() && c != '/').unwrap_or(rest.len())
}

/// If a word follows the group that ends at `end`: an edit that accepts it at any scale, and all units of the same quantity.
fn relax_unit(source: &str, end: usize) -> Option<(Range<usize>, String)> {
    let at = word_after(source, end);
    let (word, rest) = (&source[at.clone()], &source[at.end..]);
    let optional_plural = word.len() > 2 && word.ends_with('s') && rest.starts_with('?');
    if word.is_empty() || rest.starts_with(['?', '*', '{']) && !optional_plural {
        return None;
    }
    let start = source[..at.start].trim_end_matches(' ').len();
    let scale = |space: &str| format!(r"(?:{space}{PREFIX}?|\s+{PREFIX}\s+)");
    let Some(mut names) = units::convertible(word) else {
        let stem = units::without_prefix(word);
        let space = if start < at.start { r"\s+" } else { "" };
        let text = if stem.is_empty() { format!("{space}{PREFIX}") } else { scale(space) };
        return Some((start..at.end - stem.len(), text));
    };
    names.retain(|name| *name != "1");
    if units::may_be_time(word) {
        names.extend(["m", "d"]);
    }
    let text = format!(r"{}(?:{})(?-u:\b)", scale(r"\s*"), names.join("|"));
    Some((start..at.end + usize::from(optional_plural), text))
}
