//! Durations and percentages as people write them.

use super::Invalid;
use serde::de::{Deserialize, Deserializer, Error};
use std::time::Duration;

/// `1s`, `2h 30m`, `500ms`.
pub(super) fn duration<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(from)?;
    trimtab_cli::duration::parse(&text).filter(|span| !span.is_zero()).ok_or_else(|| {
        Error::custom(format!("{text:?} is not a duration such as \"1s\", \"10m\" or \"2h 30m\""))
    })
}

/// A share; `5%` is 0.05.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Percent(pub(crate) f64);

impl std::str::FromStr for Percent {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Self, Invalid> {
        let number = text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
        let share = number.filter(|number| *number > 0.0 && number.is_finite()).map(|number| number / 100.0);
        share.map(Self).ok_or_else(|| format!("{text:?} is not a percentage such as \"2%\"").into())
    }
}

impl<'de> Deserialize<'de> for Percent {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_need_their_sign() {
        assert_eq!("2%".parse(), Ok(Percent(0.02)));
        for wrong in ["2", "-1%", "x%", "0%"] {
            assert!(wrong.parse::<Percent>().is_err(), "{wrong}");
        }
    }
}
