//! Patterns for names of nodes: `n[01-32]g[1-4]` defines many, `n*g?` selects some.

use super::Invalid;

/// A pattern for more names than this is taken for a mistake.
pub(crate) const MAX_NAMES: usize = 10_000;
/// The most pairs of brackets in a pattern.
const MAX_BRACKETS: usize = 8;
/// The most digits of a number in them, with leading zeros.
const MAX_DIGITS: usize = 16;

/// A name that a pattern stands for, and what each of its brackets became.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) text: String,
    parts: Vec<String>,
}

impl Name {
    /// `text` with `{name}` and `{1}`, `{2}` … in it replaced.
    pub(crate) fn fill(&self, text: &str) -> String {
        let mut filled = text.replace("{name}", &self.text);
        for (index, part) in self.parts.iter().enumerate() {
            filled = filled.replace(&format!("{{{}}}", index + 1), part);
        }
        filled
    }
}

/// All names of a pattern, in order. Numbers keep the width of the first one: `[01-32]`, `[1-8,11]`.
pub(crate) fn expand(pattern: &str) -> Result<Vec<Name>, Invalid> {
    if pattern.matches('[').count() > MAX_BRACKETS {
        return Err(format!("has more than {MAX_BRACKETS} pairs of brackets").into());
    }
    let Some((before, rest)) = pattern.split_once('[') else {
        return Ok(vec![Name { text: pattern.to_owned(), parts: Vec::new() }]);
    };
    let (inside, after) = rest.split_once(']').ok_or("a [ without its ]")?;
    let (numbers, after) = (numbers(inside)?, expand(after)?);
    if numbers.len() * after.len() > MAX_NAMES {
        return Err(too_many());
    }
    let mut names = Vec::new();
    for number in numbers {
        for rest in &after {
            let parts = std::iter::once(number.clone()).chain(rest.parts.iter().cloned()).collect();
            names.push(Name { text: format!("{before}{number}{}", rest.text), parts });
        }
    }
    Ok(names)
}

fn too_many() -> Invalid {
    format!("stands for more than {MAX_NAMES} names").into()
}

fn numbers(list: &str) -> Result<Vec<String>, Invalid> {
    let wrong = || Invalid::from(format!("[{list}] is not a list of numbers such as [1-4] or [1,3]"));
    let mut all = Vec::new();
    for range in list.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let width = first.len();
        let (first, last): (u32, u32) =
            (first.parse().map_err(|_| wrong())?, last.parse().map_err(|_| wrong())?);
        if width > MAX_DIGITS || first > last || last - first >= MAX_NAMES as u32 {
            return Err(wrong());
        }
        if all.len() > MAX_NAMES {
            return Err(too_many());
        }
        all.extend((first..=last).map(|number| format!("{number:0width$}")));
    }
    Ok(all)
}

/// Whether `pattern`, with `*` for any text and `?` for one character, is this name.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    wildmatch::WildMatch::new(pattern).matches(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(pattern: &str) -> Vec<String> {
        expand(pattern).unwrap().into_iter().map(|name| name.text).collect()
    }

    #[test]
    fn brackets_stand_for_many() {
        assert_eq!(texts("n1"), ["n1"]);
        assert_eq!(texts("n[08-10]"), ["n08", "n09", "n10"]);
        assert_eq!(texts("n[1-2]g[1,3]"), ["n1g1", "n1g3", "n2g1", "n2g3"]);
        assert_eq!(
            expand("n[1-2]g[1,3]").unwrap()[3].fill("root@{name} on n{1}, g{2}"),
            "root@n2g3 on n2, g3"
        );
        let (deep, long) = ("[1]".repeat(50_000), format!("[{}1]", "1-9999,".repeat(100_000)));
        let wide = format!("[{}1]", "0".repeat(70_000));
        for wrong in ["n[1", "n[a-b]", "n[3-1]", "n[]", "n[1-200]g[1-200]", &deep, &long, &wide] {
            assert!(expand(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn stars_and_question_marks_pick() {
        for (pattern, name, is) in [
            ("n*g1", "n12g1", true),
            ("n*g1", "n12g11", false),
            ("n?", "n1", true),
            ("n?", "n12", false),
            ("*", "", true),
            ("n1", "n1", true),
            (&("*a".repeat(30) + "b"), &"a".repeat(60), false),
            (&"*".repeat(100_000), "n1", true),
        ] {
            assert_eq!(matches(pattern, name), is, "{pattern} {name}");
        }
    }
}
