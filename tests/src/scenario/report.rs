//! Saves what a scenario has found.

use super::{Result, ScenarioError};
use serde::Serialize;
use std::path::Path;

/// Writes a file, creating its directory if needed.
pub fn write(file: &Path, text: &str) -> Result<()> {
    let made = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    made.and_then(|()| std::fs::write(file, text))
        .map_err(|source| ScenarioError::Report { path: file.display().to_string(), source })
}

/// Writes a value as JSON, if the user has named a file.
pub fn json(file: Option<&Path>, value: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string_pretty(value).map_err(|e| ScenarioError::Failed(e.to_string()))?;
    file.map_or(Ok(()), |file| write(file, &(text + "\n")))
}
