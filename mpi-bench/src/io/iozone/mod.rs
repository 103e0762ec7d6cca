//! iozone's thirteen tests: their definitions (`ops`), timing (`run`, `children`), the kernel, and iozone's output
//! formats.

mod bare;
pub mod biff;
pub mod children;
pub mod kernel;
pub mod ops;
pub mod report;
pub mod run;
mod stdio;
pub mod sweep;
pub mod text;
