//! Applications' own figures: `files` reads those that are in a directory, and `feed` turns a guest's readings into rates and latencies.

mod feed;
mod files;
#[cfg(test)]
mod tests;

pub use feed::Feed;
pub(crate) use feed::Moment;
pub(crate) use files::{Directory, Scan};
