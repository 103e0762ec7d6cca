//! The procedures that take several steps, each as a state machine.
//!
//! A task starts by waiting for something through `Io`. Its `resume` takes the result, and either waits again or returns the task's
//! own result. A task that contains another passes results on to it.

pub(super) mod check;
pub(super) mod handover;
pub(super) mod inquiry;
pub(super) mod instance;
pub(super) mod journey;
pub(super) mod open;
pub(super) mod preparation;
pub(super) mod reminder;
pub(super) mod transfer;
pub(super) mod witness;
