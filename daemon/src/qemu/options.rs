//! The value of one of qemu's options: `first,key=value,flag` with doubled commas in values, or JSON (qemu: util/qemu-option.c).

use serde_json::Value;

/// Its parts in order. One without a key has an empty key.
#[derive(Debug, Default)]
pub(super) struct Options(Vec<(String, String)>);

impl Options {
    pub(super) fn parse(text: &str) -> Self {
        let mut options = Self::default();
        if text.starts_with('{') {
            options.flatten("", &serde_json::from_str(text).unwrap_or_default());
            return options;
        }
        // No argument can hold a NUL.
        for part in text.replace(",,", "\0").split(',') {
            let (key, value) = part.split_once('=').unwrap_or(("", part));
            options.0.push((key.to_owned(), value.replace('\0', ",")));
        }
        options
    }

    fn flatten(&mut self, key: &str, value: &Value) {
        match value {
            Value::Object(all) => {
                all.iter()
                    .for_each(|(name, it)| self.flatten(format!("{key}.{name}").trim_start_matches('.'), it));
            }
            Value::String(text) => self.0.push((key.to_owned(), text.clone())),
            other => self.0.push((key.to_owned(), other.to_string())),
        }
    }

    pub(super) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |it| it.0 == key).map(|it| it.1.as_str())
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().rfind(|it| it.0 == key).map(|it| it.1.as_str())
    }

    /// The value of the key that the first part need not name.
    pub(super) fn main(&self, key: &str) -> &str {
        self.get(key)
            .or(self.0.first().filter(|it| it.0.is_empty()).map(|it| it.1.as_str()))
            .unwrap_or_default()
    }

    /// A `-device` with the default that a `-global` gives it. A short driver such as `virtio-blk` stands for the one on PCI.
    pub(super) fn with_global(mut self, global: &Self) -> Self {
        let long = || Some(((global.get("driver")?, global.get("property")?), global.get("value")?));
        let short = || global.0.first().and_then(|(key, value)| Some((key.split_once('.')?, value.as_str())));
        if let Some(((driver, key), value)) = long().or_else(short)
            && driver.trim_end_matches("-pci") == self.main("driver").trim_end_matches("-pci")
            && self.get(key).is_none()
        {
            self.0.push((key.to_owned(), value.to_owned()));
        }
        self
    }

    pub(super) fn number(&self, key: &str) -> Option<u32> {
        self.get(key)?.parse().ok()
    }

    pub(super) fn switch(&self, key: &str) -> Option<bool> {
        self.get(key).map(|it| matches!(it, "on" | "yes" | "true" | "y"))
    }
}
