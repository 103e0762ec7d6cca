//! JSON values as text.

use serde_json::Value;

/// A value as text, without the quotes around a string.
pub(crate) fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
