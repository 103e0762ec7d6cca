//! Real applications in guests without marks, each judged by its own figure. docs/internals/APPLICATIONS.md has the method.

mod app;
pub mod bench;
mod client;
pub mod demo;
mod gains;
mod hold;
mod image;
mod log;
mod mix;
mod qemu;
mod reports;
mod rows;
mod stage;
mod statics;
mod tenant;
