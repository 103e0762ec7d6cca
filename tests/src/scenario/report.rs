//! Saves what a scenario has found.

use super::{Result, ScenarioError};
use std::path::Path;

/// Writes a file, creating its directory if needed.
pub fn write(file: &Path, text: &str) -> Result<()> {
    let made = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    made.and_then(|()| std::fs::write(file, text))
        .map_err(|source| ScenarioError::Report { path: file.display().to_string(), source })
}
