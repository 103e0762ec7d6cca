//! Real applications in guests without marks, each judged by its own figure. docs/internals/METHODS.md has the method.

mod alone;
mod app;
pub mod bench;
mod count;
pub mod demo;
mod gains;
mod hold;
mod image;
mod log;
mod mix;
mod network;
mod qemu;
mod reports;
mod reservation;
mod rows;
mod stage;
mod statics;
mod tenant;
