//! Makes text safe for a terminal, and wraps it.

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};
use unicode_width::UnicodeWidthStr;

/// Escapes invisible characters. libvirt allows some in guest names, where they can move the cursor, reverse the text
/// direction or make two names look alike. JSON output keeps names unchanged.
pub fn visible(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        // `escape_debug` knows what is unprintable, but also escapes the accents and vowel signs that many scripts are written with.
        let is_mark = || c.general_category_group() == GeneralCategoryGroup::Mark;
        if matches!(c, ' '..='~' | '\n' | '\t') || c.escape_debug().len() == 1 || is_mark() {
            escaped.push(c);
        } else {
            escaped.extend(c.escape_unicode());
        }
    }
    escaped
}

/// Wraps `text` at `width` columns. The first line is assumed to start at column `indent`; the others are indented to match.
pub fn wrapped(text: &str, indent: usize, width: usize) -> String {
    let limit = width.saturating_sub(indent).max(20);
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= limit => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{}", " ".repeat(indent)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            visible("\u{202e}gnp.exe \u{9b}31m \x1b[1m a\u{200b}b \u{ad}\u{feff}\u{2028}"),
            r"\u{202e}gnp.exe \u{9b}31m \u{1b}[1m a\u{200b}b \u{ad}\u{feff}\u{2028}"
        );
        let plain = "größe a\u{308} 日本 ที่นี่ हिन्दी \"x\" \\ ✓ ▕█▏\n\t";
        assert_eq!(visible(plain), plain);
    }

    #[test]
    fn wrapping_indents_what_follows() {
        assert_eq!(wrapped("aaa bbb ccc ddd eee fff", 4, 24), "aaa bbb ccc ddd eee\n    fff");
        assert_eq!(wrapped("", 4, 24), "");
    }
}
