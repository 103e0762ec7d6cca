//! The options that `decisions`, `notes` and `moves` share.

use clap::Args;
use trimtab_client::proxy::MAX_DECISIONS;

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// Show only those for this guest (name or UUID)
    #[arg(long, short)]
    pub(crate) guest: Option<String>,
    /// Show at most N
    #[arg(long = "lines", short = 'n', default_value_t = 20, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_DECISIONS)))]
    pub(crate) limit: u32,
    /// Show only entries since WHEN: a duration (`90s`, `2h 30m`, `1d`) or a local date or time (`2026-01-31`, `2026-01-31 12:00`)
    #[arg(long, value_name = "WHEN", value_parser = crate::text::parse_since)]
    pub(crate) since: Option<i64>,
}
