//! The argument of `--data`, and the file that it names.

use crate::output::Failure;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::str::FromStr;
use trimtab_vc::data::{DataSet, Origin, nbdkit};
use trimtab_vc::error::{Context as _, ParseError};

/// The filters that every site offers.
const FILTERS: [&str; 4] = ["xz", "gzip", "offset", "rate"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spec {
    file: PathBuf,
    name: Option<String>,
    mount: bool,
    filters: Vec<String>,
    parameters: Vec<String>,
}

impl FromStr for Spec {
    type Err = ParseError;

    /// A comma in a value is written twice, as for qemu.
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let text = text.replace(",,", "\0");
        let mut words = text.split(',').map(|word| word.replace('\0', ","));
        let mut spec = Self { file: words.next().unwrap_or_default().into(), ..Self::default() };
        for word in words {
            let (key, value) = word.split_once('=').map_or((&*word, None), |(key, value)| (key, Some(value)));
            let is_key = key.starts_with(|c: char| c.is_ascii_lowercase())
                && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
            match (key, value) {
                _ if !is_key || key == "file" => {
                    return Err(ParseError::new(&word, "an option; write a comma in a path twice"));
                }
                ("rate", _) if !word.ends_with(['M', 'G']) => {
                    return Err(ParseError::new(&word, "bits per second, such as rate=500M or rate=10G"));
                }
                ("name", Some(name)) => spec.name = Some(name.to_owned()),
                ("mount", None) => spec.mount = true,
                ("offset" | "range", _) => spec.add("offset"),
                ("rate", _) | (_, None) => spec.add(key),
                _ => {}
            }
            spec.parameters.extend((value.is_some() && key != "name").then(|| word.clone()));
        }
        Ok(spec)
    }
}

impl Spec {
    fn add(&mut self, filter: &str) {
        if self.filters.iter().all(|it| it != filter) {
            self.filters.push(filter.to_owned());
        }
    }

    /// The file's name, without the extension of a compression that is undone.
    fn name(&self) -> String {
        let is_undone = |(filter, end): &(&str, &str)| {
            self.filters.iter().any(|it| it == filter) && self.file.extension().is_some_and(|it| it == *end)
        };
        let name = if [("xz", "xz"), ("gzip", "gz")].iter().any(is_undone) {
            self.file.file_stem()
        } else {
            self.file.file_name()
        };
        self.name.clone().unwrap_or_else(|| name.unwrap_or_default().to_string_lossy().into_owned())
    }

    /// Tries the file and its filters. The admin offers the `listed` ones, too.
    pub(super) async fn resolve(&self, listed: &[String]) -> Result<DataSet, Failure> {
        let (shown, offered) = (self.file.display(), [&FILTERS.map(String::from), listed].concat());
        if let Some(filter) = self.filters.iter().find(|it| !offered.contains(it)) {
            return Err(
                format!("{shown}: this site has no filter {filter}, only {}", offered.join(", ")).into()
            );
        }
        let metadata = fs::metadata(&self.file).context(&shown)?;
        if !metadata.is_file() {
            return Err(format!(
                "{shown} is no file; pack a directory with mksquashfs, and give --data IMAGE,mount"
            )
            .into());
        }
        let file = fs::File::open(&self.file).and_then(|_| fs::canonicalize(&self.file)).context(&shown)?;
        let origin = Origin {
            file,
            stamp: stamp(&metadata),
            filters: self.filters.clone(),
            parameters: self.parameters.clone(),
        };
        Ok(DataSet {
            name: self.name(),
            bytes: nbdkit::measure(&origin).await?,
            mount: self.mount,
            origin: Some(origin),
        })
    }
}

fn stamp(metadata: &Metadata) -> String {
    format!("{} {}.{:09}", metadata.len(), metadata.mtime(), metadata.mtime_nsec())
}

/// Fails if a file is seen to have changed. Nodes would mix its old and new contents.
pub(crate) fn check_unchanged(sets: &[DataSet]) -> Result<(), Failure> {
    let mut origins = sets.iter().filter_map(|it| it.origin.as_ref());
    match origins.find(|it| fs::metadata(&it.file).is_ok_and(|now| stamp(&now) != it.stamp)) {
        Some(it) => Err(format!(
            "{} has changed since the job was started, so its results may be wrong",
            it.file.display()
        )
        .into()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn filters_keep_their_order() {
        let spec: Spec = "d/a,,b.h5.xz,rate=1G,xz,offset=1M,range=2G,mount".parse().unwrap();
        assert_eq!((spec.name(), spec.mount), ("a,b.h5".to_owned(), true));
        assert_eq!(
            [spec.filters.join(" "), spec.parameters.join(" ")],
            ["rate xz offset", "rate=1G offset=1M range=2G"]
        );
        assert_eq!(["a.gz", "a.gz,name=b"].map(|it| it.parse::<Spec>().unwrap().name()), ["a.gz", "b"]);
    }

    proptest! {
        #[test]
        fn nothing_becomes_an_option_of_nbdkit_or_a_path_to_a_filter(text in "[-a/,=é ]{0,12}") {
            let spec: Spec = text.parse().unwrap_or_default();
            prop_assert!(spec.parameters.iter().all(|it| it.starts_with('a')) && !spec.filters.concat().contains('/'));
        }
    }
}
