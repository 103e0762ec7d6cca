//! Declares a configuration section, so that each key's type, default, limits and description are written only once.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;

/// An invalid configuration value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {text}")]
pub struct Violation {
    /// The dotted path of the key, such as `policy.trial.after_ms`.
    pub key: String,
    /// The other key involved, if the value is only wrong in combination with it.
    pub other: Option<String>,
    /// What is wrong.
    pub text: String,
}

/// The documentation of a key or a section, from which the packaged `trimtab.toml` is generated.
#[derive(Clone, Debug)]
pub struct KeyDoc {
    /// The dotted path.
    pub key: String,
    /// The doc comment, as one line.
    pub text: &'static str,
    /// The allowed values, such as `1 to 60`.
    pub range: Option<String>,
    /// A value to show for a key that is unset by default.
    pub example: Option<&'static str>,
}

/// Defines a section's struct with its `Default`, `violations` and `docs`.
///
/// A key is `name: Type = default;`. These clauses may follow the default, in this order and separated by commas:
///
/// | clause | meaning |
/// |---|---|
/// | `range 1..=60` | the allowed values |
/// | `at_least other_key` | must not be less than another key of the section |
/// | `check function` | `fn(&Type) -> Option<String>` returns what is wrong with the value |
/// | `example "text"` | shown in `trimtab.toml` if the default is `None` |
///
/// Doc comments end up in `trimtab.toml`, so write them for admins.
#[macro_export]
macro_rules! config_section {
    (
        $(#[doc = $about:literal])+
        $section:ident at $path:literal {$(
            $(#[doc = $doc:literal])+
            $key:ident: $type:ty = $default:expr $(, range $range:expr)? $(, at_least $other:ident)?
                $(, check $check:expr)? $(, example $example:literal)?;
        )+}
        $(subsection $sub:ident: $sub_type:ty;)*
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct $section {
            $($(#[doc = $doc])+ pub $key: $type,)+
            $(#[doc = concat!("`[", $path, ".", stringify!($sub), "]`")] pub $sub: $sub_type,)*
        }

        impl Default for $section {
            fn default() -> Self {
                Self { $($key: $default,)+ $($sub: Default::default(),)* }
            }
        }

        impl $section {
            /// Every invalid value, so that the admin can fix them all at once.
            pub fn violations(&self) -> Vec<$crate::section::Violation> {
                let checks: Vec<(&str, Option<&str>, Option<String>)> = vec![$(
                    $((stringify!($key), None, $crate::section::check_range(self.$key, &$range)),)?
                    $((stringify!($key), Some(stringify!($other)), (self.$key < self.$other).then(|| {
                        format!("{} is less than {}.{} = {}", self.$key, $path, stringify!($other), self.$other)
                    })),)?
                    $((stringify!($key), None, $check(&self.$key)),)?
                )+];
                let path = |key: &str| format!("{}.{key}", $path);
                let own = checks.into_iter().filter_map(|(key, other, text)| {
                    Some($crate::section::Violation { text: text?, key: path(key), other: other.map(path) })
                });
                own$(.chain(self.$sub.violations()))*.collect()
            }

            /// The documentation of the section, its keys and its subsections, in that order.
            pub fn docs() -> Vec<$crate::section::KeyDoc> {
                let doc = |key: &str, text, range, example| $crate::section::KeyDoc { key: key.to_owned(), text, range, example };
                let own = [doc($path, concat!($($about),+), None, None), $(doc(
                    concat!($path, ".", stringify!($key)),
                    concat!($($doc),+),
                    None$(.or(Some(format!("{} to {}", $range.start(), $range.end()))))?,
                    None$(.or(Some($example)))?,
                )),+];
                own.into_iter()$(.chain(<$sub_type>::docs()))*.collect()
            }
        }
    };
}

/// The error text for a value outside its range. NaN is outside every range.
pub fn check_range<T: Copy + PartialOrd + Display>(value: T, range: &RangeInclusive<T>) -> Option<String> {
    (!range.contains(&value)).then(|| format!("{value} is outside {}..={}", range.start(), range.end()))
}

/// The error text for a path that is not absolute.
pub fn check_absolute(dir: &Path) -> Option<String> {
    dir.is_relative().then(|| "is not an absolute path".to_owned())
}
