//! The `record!` macro, which derives a struct, its D-Bus dictionary and its JSON object from one list of fields.

use serde::{Serialize, Serializer};
use zbus::wire::Signature;

/// Introspection data of a field that is exported as a D-Bus property.
#[derive(Clone, Copy, Debug)]
pub struct Property {
    pub(crate) field: &'static str,
    /// Empty unless the field has `#[dbus(rename = ...)]`.
    pub(crate) rename: &'static str,
    /// Its D-Bus type.
    pub signature: &'static Signature,
    /// Value of the `EmitsChangedSignal` annotation; empty for the default.
    pub emits: &'static str,
    /// The field's doc comment, as one line.
    pub doc: &'static str,
}

impl Property {
    /// The name on D-Bus: the field's name in PascalCase, unless it is renamed.
    pub fn name(&self) -> String {
        let capitalize = |word: &str| word[..1].to_uppercase() + &word[1..];
        if self.rename.is_empty() {
            self.field.split('_').map(capitalize).collect()
        } else {
            self.rename.to_owned()
        }
    }
}

/// Defines a struct that is an `a{sv}` on D-Bus, where `None` is a missing key, and an object in JSON, where `None` is null.
///
/// A field's doc comment may be followed by these attributes, in this order:
/// - `#[dbus(rename = "Name")]`: its key on D-Bus;
/// - `#[emits_changed_signal = "const"]` or `"false"`: PropertiesChanged leaves it out;
/// - `#[json(...)]`: serde attributes that apply to JSON only.
macro_rules! record {
    (@signature Option<$ty:ty>) => { <$ty as zbus::Type>::SIGNATURE };
    (@signature $ty:ty) => { <$ty as zbus::Type>::SIGNATURE };
    (
        $(#[doc = $about:tt])*
        $(#[dbus(rename_all = $case:tt)])?
        pub struct $name:ident {$(
            $(#[doc = $doc:tt])*
            $(#[dbus(rename = $rename:tt)])?
            $(#[emits_changed_signal = $emits:tt])?
            $(#[json($($json:tt)*)])?
            // Not `$ty:ty`: zbus's derives would no longer recognize an `Option`.
            pub $field:ident: $ty:ident $(<$($arg:ty),+>)?,
        )*}
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, zbus::DeserializeDict, zbus::Type)]
        // Makes serde derive an inherent `serialize` function instead of the trait.
        #[serde(remote = "Self")]
        #[zbus(signature = "a{sv}" $(, rename_all = $case)?)]
        pub struct $name {$(
            $(#[doc = $doc])*
            $(#[zbus(rename = $rename)])?
            $(#[serde($($json)*)])?
            pub $field: $ty $(<$($arg),+>)?,
        )*}

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                #[derive(zbus::SerializeDict)]
                #[zbus(signature = "a{sv}" $(, rename_all = $case)?)]
                struct Dictionary {$(
                    $(#[zbus(rename = $rename)])?
                    $field: $ty $(<$($arg),+>)?,
                )*}
                if serializer.is_human_readable() {
                    return $name::serialize(self, serializer);
                }
                let Self { $($field),* } = self.clone();
                serde::Serialize::serialize(&Dictionary { $($field),* }, serializer)
            }
        }

        impl $name {
            /// The fields, described as D-Bus properties.
            pub const PROPERTIES: &[$crate::records::Property] = &[$($crate::records::Property {
                field: stringify!($field),
                rename: concat!($($rename)?),
                signature: record!(@signature $ty $(<$($arg),+>)?),
                emits: concat!($($emits)?),
                doc: concat!($($doc),*),
            }),*];
        }
    };
}
pub(crate) use record;

/// Formats milliseconds since the Unix epoch as RFC 3339 in UTC, the time format of all JSON output.
pub fn rfc3339(ms: i64) -> String {
    jiff::Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |at| format!("{at:.3}"))
}

/// Serializes a timestamp, optional or not, with [`rfc3339`].
pub(crate) fn as_rfc3339<S: Serializer>(
    ms: &(impl Copy + Into<Option<i64>>),
    serializer: S,
) -> Result<S::Ok, S::Error> {
    (*ms).into().map(rfc3339).serialize(serializer)
}
