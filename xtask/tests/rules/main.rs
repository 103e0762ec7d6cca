//! Enforces the rules in docs/internals/ARCHITECTURE.md: dependencies between crates and between daemon modules, clock access,
//! purity of the policy, and valid references in the documentation.
//!
//! These tests build nothing, and run only `cargo metadata` and xtask itself.

mod architectures;
mod circles;
mod clock;
mod crates;
mod docs;
mod features;
mod figures;
mod files;
mod imports;
mod links;
mod modules;
mod paths;
mod protocol;
mod purity;
mod tree;
