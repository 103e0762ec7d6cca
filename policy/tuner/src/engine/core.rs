//! What trials, probation and jobs all work on.

use super::assessment::Assessment;
use super::chooser::Chooser;
use super::gains::Accounts;
use super::ledger::Ledger;
use super::log::Log;
use crate::family::Families;
use crate::host::Host;
use trimtab_base::units::MonoNs;

/// The host, what is known about it, and the means to change it.
#[derive(Default)]
pub(super) struct Core {
    pub(super) families: Families,
    pub(super) host: Host,
    pub(super) assessment: Assessment,
    pub(super) ledger: Ledger,
    pub(super) chooser: Chooser,
    pub(super) accounts: Accounts,
    pub(super) log: Log,
    /// When the first sample was taken.
    pub(super) started_at: Option<MonoNs>,
    pub(super) paused: bool,
}
