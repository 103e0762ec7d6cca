//! Signs of failing hardware, and what a host does about them (docs/guide/HEALTH.md).
//!
//! ```text
//! readings --> Signs: thresholds, expiry, silencing --> Response: cordon, wait for the turn, empty
//! ```

mod response;
mod signs;

pub use response::{HealthNotice, Response, Stage};
pub use signs::{Reading, Sign, Signs, Standing};
pub use trimtab_base::sign_kind::{Kind, Severity};
