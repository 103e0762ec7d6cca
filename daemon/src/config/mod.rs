//! Loads the layered TOML configuration, which is accepted either completely or not at all.
//!
//! The directories, in ascending priority, are `/usr/lib/trimtab`, `/etc/trimtab`, `/run/trimtab` and, for a daemon on
//! the session bus, `$XDG_CONFIG_HOME/trimtab`. As with systemd drop-ins, a file replaces one of the same name in an
//! earlier directory, so an empty file or a link to /dev/null masks it. The remaining files (fragments) are merged in
//! this order: `trimtab.toml`, `config.d/*.toml` by name, `rules.d/*.toml` by name.
//!
//! An unknown key or an invalid value is an error with file, line, column and key, even if a later fragment overrides
//! it.

mod error;
mod following;
mod layers;
mod sections;
#[cfg(test)]
mod tests;

pub use error::{ConfigError, ConfigErrors};
pub use sections::{Config, DbusSection, LibvirtSection, SensorsSection, StoreSection};

pub(crate) use layers::MAX_BYTES;

use layers::{Fragment, Layers};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use trimtab_cluster::config::ClusterSection;
use trimtab_tuner::config::Violation;
use trimtab_tuner::rules::Rules;

/// The system configuration directories, in ascending priority.
const DIRECTORIES: [&str; 3] = ["/usr/lib/trimtab", "/etc/trimtab", "/run/trimtab"];

/// Loads the system configuration, or only the directory `only`. Without any file, the defaults apply.
///
/// On the session bus the user's configuration is merged on top. If `on_session` is `None`, the system configuration's
/// `dbus.bus` decides which bus that is.
///
/// # Errors
/// All errors in all fragments, or `only` is not a directory.
pub fn load(only: Option<&Path>, on_session: Option<bool>) -> Result<Config, ConfigErrors> {
    match only {
        Some(dir) if !dir.is_dir() => Err(ConfigError::file(dir, "is not a directory").into()),
        Some(dir) => load_from(&[dir.to_owned()]),
        None => load_layers(directories(false), on_session, user_config_dir()),
    }
}

/// Loads `dirs`, and on the session bus also the user's directory `own`.
fn load_layers(
    mut dirs: Vec<PathBuf>,
    on_session: Option<bool>,
    own: Option<PathBuf>,
) -> Result<Config, ConfigErrors> {
    let Some(own) = own.filter(|_| on_session != Some(false)) else {
        return load_from(&dirs);
    };
    if on_session.is_none() {
        let config = load_from(&dirs)?;
        if config.dbus.bus != "session" {
            return Ok(config);
        }
    }
    dirs.push(own);
    load_from(&dirs)
}

/// `$XDG_CONFIG_HOME/trimtab`, by default `~/.config/trimtab`. Relative paths are ignored, as the XDG specification
/// requires.
fn user_config_dir() -> Option<PathBuf> {
    let dir = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(dir("XDG_CONFIG_HOME").or_else(|| Some(dir("HOME")?.join(".config")))?.join("trimtab"))
}

/// Loads the configuration from these directories; later ones take precedence.
///
/// # Errors
/// All errors in all fragments.
pub fn load_from(dirs: &[PathBuf]) -> Result<Config, ConfigErrors> {
    let Layers { fragments, mut errors, skipped } = layers::read(dirs)?;
    let rules = fragments.iter().filter(|fragment| fragment.is_in_rules_dir());
    errors.extend(rules.flat_map(Fragment::non_rule_errors));
    Ok(Config { skipped, ..combine(fragments, errors)? })
}

/// Parses a single-file configuration. `path` is only used in error messages.
///
/// # Errors
/// All errors in the file.
pub fn from_bytes(path: &Path, bytes: Vec<u8>) -> Result<Config, ConfigErrors> {
    combine(vec![layers::parse(path.to_owned(), bytes)?], Vec::new())
}

/// Loads a file or a configuration directory, with `under` in the place of the defaults.
///
/// # Errors
/// All errors in all fragments.
pub fn load_over(under: &Config, path: &Path) -> Result<Config, ConfigErrors> {
    let Layers { mut fragments, errors, .. } = match path.is_dir() {
        true => layers::read(&[path.to_owned()])?,
        false => Layers { fragments: vec![layers::read_one(path.to_owned())?], ..Layers::default() },
    };
    let under = toml::to_string(under).unwrap_or_default();
    fragments.insert(0, layers::parse("the recorded configuration".into(), under.into_bytes())?);
    combine(fragments, errors)
}

/// Parses a rules file that is not installed yet, and returns its rules as they would be after merging with those in
/// `dirs`.
///
/// # Errors
/// All errors in the file, or a directory cannot be listed.
pub fn rules_from_bytes(path: &Path, bytes: Vec<u8>, dirs: &[PathBuf]) -> Result<Rules, ConfigErrors> {
    let new = layers::parse(path.to_owned(), bytes)?;
    let errors = new.non_rule_errors();
    let names = new.rules();
    let is_valid = |other: &Fragment| {
        sections::parse(other).is_ok_and(|alone| alone.violations().iter().all(|v| v.other.is_some()))
    };
    let mut all = layers::read(dirs)?.fragments;
    all.retain(|other| other.is_in_rules_dir() && other.file_name() != new.file_name() && is_valid(other));
    all.iter_mut().for_each(|other| other.keep_rules(&names));
    let place = all.partition_point(|other| other.file_name() < new.file_name());
    all.insert(place, new);
    let mut rules = combine(all, errors)?.rules;
    rules.retain(|name, _| names.contains(name.as_str()));
    Ok(rules)
}

/// The system configuration directories in ascending priority, followed by the user's if `own` is set.
pub fn directories(own: bool) -> Vec<PathBuf> {
    DIRECTORIES.iter().map(PathBuf::from).chain(user_config_dir().filter(|_| own)).collect()
}

/// Validates and merges the fragments. `errors` holds the errors found so far.
fn combine(fragments: Vec<Fragment>, mut errors: Vec<ConfigError>) -> Result<Config, ConfigErrors> {
    let mut merged = toml::Table::new();
    for fragment in &fragments {
        match sections::parse(fragment) {
            Ok(alone) => {
                let violations = alone.violations();
                // Conflicts between keys are checked after merging, since another fragment may resolve them.
                let own = violations.iter().filter(|v| v.other.is_none());
                errors.extend(own.filter_map(|v| error_in(v, fragment, &v.key)));
                layers::merge(&mut merged, fragment.table());
            }
            Err(found) => errors.extend(found),
        }
    }
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    let mut config: Config = merged.try_into().map_err(|error: toml::de::Error| {
        // Each fragment parsed on its own, so only a bug can make the merged table fail.
        ConfigErrors(vec![ConfigError::file(Path::new("merged configuration"), error.message())])
    })?;
    let errors: Vec<_> = config.violations().iter().map(|v| error_in_last(v, &fragments)).collect();
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }
    config.sources = fragments.into_iter().map(Fragment::into_path).collect();
    Ok(config)
}

/// The violation as an error at the place where `fragment` sets `key`, if it does.
fn error_in(violation: &Violation, fragment: &Fragment, key: &str) -> Option<ConfigError> {
    fragment.error(key, &violation.key, &violation.text)
}

/// The violation as an error in the last fragment that sets its key or the key that it conflicts with.
fn error_in_last(violation: &Violation, fragments: &[Fragment]) -> ConfigError {
    let either = |fragment: &Fragment| {
        let of = |key: &str| error_in(violation, fragment, key);
        of(&violation.key).or_else(|| of(violation.other.as_ref()?))
    };
    let error = fragments.iter().rev().find_map(either);
    error.unwrap_or_else(|| ConfigError::file(Path::new("built-in defaults"), violation.to_string()))
}

impl Config {
    /// The effective configuration as TOML, including defaults and the names of its source files.
    pub fn to_toml(&self) -> String {
        let from: BTreeSet<_> = self.sources.iter().map(|path| path.display().to_string()).collect();
        let from = if from.is_empty() {
            "built-in defaults".to_owned()
        } else {
            from.into_iter().collect::<Vec<_>>().join(", ")
        };
        let in_force = Self { policy: self.policy_in_force().0, ..self.clone() };
        let remarks: String = self.remarks().iter().map(|line| format!("# {line}\n")).collect();
        // Plain tables, strings and numbers within the ranges always encode.
        let text =
            toml::to_string_pretty(&in_force).unwrap_or_else(|error| format!("# not shown: {error}\n"));
        let waiting = match self.waiting.join(", ") {
            keys if keys.is_empty() => keys,
            keys => format!("# changed there, but only taken over at the next start: {keys}\n"),
        };
        format!("# from {from}\n{waiting}{remarks}{text}")
    }

    /// The effective configuration after reloading `new`: keys that need a restart keep their current values.
    #[must_use]
    pub fn reloaded(&self, new: Self) -> Self {
        let waiting = self.needs_restart(&new);
        let Self { libvirt, store, sensors, dbus, .. } = self.clone();
        let cluster = ClusterSection { window_s: self.cluster.window_s, ..new.cluster };
        Self { libvirt, store, sensors, dbus, cluster, waiting, ..new }
    }

    /// Keys that differ between the two and only take effect at the next start of the daemon.
    fn needs_restart(&self, new: &Self) -> Vec<String> {
        let tables = [self, new].map(|config| toml::Table::try_from(config).unwrap_or_default());
        let mut keys = Vec::new();
        for section in ["libvirt", "store", "sensors", "dbus"] {
            let [old, new] = [0, 1].map(|n| tables[n].get(section).and_then(toml::Value::as_table));
            let names: BTreeSet<_> = old.into_iter().chain(new).flat_map(toml::Table::keys).collect();
            let differs = |name: &&String| old.and_then(|t| t.get(*name)) != new.and_then(|t| t.get(*name));
            keys.extend(names.into_iter().filter(differs).map(|name| format!("{section}.{name}")));
        }
        if self.cluster.window_s != new.cluster.window_s {
            keys.push("cluster.window_s".to_owned());
        }
        keys
    }
}
