//! The simulated parts of `cargo xtask bench cluster`. Each returns its rows; the tests run them on smaller sites.

mod members;
pub mod places;
mod sites;
mod waves;
mod week;

pub use members::many;
pub use sites::enforcing;
pub use waves::waves;
pub use week::{Office, office, week};
