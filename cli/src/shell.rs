//! Quotes words for a POSIX shell. A NUL is quoted like any other byte, although no shell can pass it on.

/// Quotes one argument or value, unless it is plain.
pub fn quote(word: &str) -> String {
    String::from_utf8_lossy(&quote_bytes(word.as_bytes())).into_owned()
}

/// Like [`quote`], for a word that need not be UTF-8.
pub fn quote_bytes(word: &[u8]) -> Vec<u8> {
    shlex::bytes::Quoter::new().allow_nul(true).quote(word).expect("only NUL can be refused").into_owned()
}

/// Quotes a program and its arguments.
pub fn command(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let words: Vec<String> = words.into_iter().map(|word| quote(word.as_ref())).collect();
    // The empty quotes keep the shell from taking a program such as `time` for its keyword.
    format!("''{}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Output};

    fn sh(line: &str) -> Output {
        Command::new("sh").args(["-c", line]).output().unwrap()
    }

    #[test]
    fn quoting_survives_a_shell() {
        let words = ["printf", "[%s]", "a b", "it's", "$HOME", "", "\n;", "~", "é'^\\`", "plain"];
        assert_eq!(sh(&command(words)).stdout, "[a b][it's][$HOME][][\n;][~][é'^\\`][plain]".as_bytes());
        assert_eq!(quote("a\0;"), "'a\0;'");
    }

    #[test]
    fn a_program_is_no_keyword_or_assignment() {
        for program in ["while", "A=1"] {
            assert_eq!(sh(&command([program])).status.code(), Some(127), "{program}");
        }
    }
}
