//! Statistics of measurements, and their presentation: formatted numbers, SVG charts, and self-contained HTML reports with a light
//! and a dark theme.
//!
//! This crate does no I/O: the caller writes the charts and pages.
//!
//! ```
//! use trimtab_stats::chart::{Axis, Chart, Line, Panel, Plot};
//!
//! let line = Line { name: "host".into(), points: vec![(1.0, 0.6), (1024.0, 0.9), (1048576.0, 95.0)] };
//! let panel = Panel { y: Axis::log("latency, µs"), lines: vec![line] };
//! let plot = Plot::Lines { x: Axis::bytes("message size"), panels: vec![panel], marks: Vec::new() };
//! let chart = Chart { name: "latency".into(), title: "Latency over message size".into(), plot };
//! assert!(trimtab_stats::svg::file(&chart).starts_with("<svg"));
//! ```

pub mod chart;
pub mod page;
pub mod pairs;
pub mod row;
pub mod sample;
pub mod svg;
pub mod text;
