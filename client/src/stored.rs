//! The version of the JSON files in which the services keep their state (docs/reference/STABILITY.md).

use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Value};

/// The only version so far, and that of a file which states none.
const VERSION: u32 = 1;

/// Parses a stored file.
///
/// # Errors
/// It is malformed, or has another version. Since unknown keys are skipped, that could otherwise pass for an empty file.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    match serde_json::from_slice::<Value>(bytes)?.get("format_version") {
        Some(other) if *other != VERSION => Err(Error::custom(format!(
            "its format_version is {other}, and this release reads only {VERSION}"
        ))),
        _ => serde_json::from_slice(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_of_another_version_is_refused() {
        let read = |text: &str| from_json::<Value>(text.as_bytes()).map_err(|error| error.to_string());
        for text in ["{}", "[2]", "2", r#"{"format_version":1}"#, r#"{"inner":{"format_version":2}}"#] {
            assert_eq!(read(text).unwrap().to_string(), text);
        }
        let refusal = "its format_version is 2, and this release reads only 1";
        assert_eq!(read(r#"{"format_version":2}"#).unwrap_err(), refusal);
    }
}
