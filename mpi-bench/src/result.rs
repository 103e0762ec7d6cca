//! The results of a run as plain data.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::spec::{Spec, Variant};

/// Named values besides the metrics, such as `{"rnorm_inf": 1e-12}`.
pub type Facts = BTreeMap<String, Value>;

/// One metric of one kernel in one variant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// Kernel.
    pub name: String,
    /// Variant.
    pub variant: Variant,
    /// The effective parameters, including those that distinguish this row.
    pub params: BTreeMap<String, Value>,
    /// Metric's name.
    pub metric: String,
    /// Metric's unit.
    pub unit: String,
    /// Mean of the samples; `None` if the result did not verify.
    pub value: Option<f64>,
    /// 95 % confidence interval of the mean; `None` with fewer than two samples.
    pub ci95: Option<[f64; 2]>,
    /// One figure per lap; empty if the result did not verify.
    pub samples: Vec<f64>,
    /// Whether every lap passed verification.
    pub verified: bool,
    /// Worst residual of the laps; `None` where the check is exact.
    pub residual: Option<f64>,
}

/// The complete result of one kernel in one variant.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// Index of the driver item that produced it.
    pub item: usize,
    /// The kernel.
    pub spec: &'static Spec,
    /// Variant.
    pub variant: Variant,
    /// Its rows, in the kernel's order.
    pub rows: Vec<Row>,
    /// The kernel's facts of the last lap; if it did not verify, at most `faults`, which says where.
    pub facts: Facts,
    /// The verification's message.
    pub detail: String,
    /// All laps verified.
    pub verified: bool,
    /// The rows in the kernel's own output format, if it has one.
    pub rendered: Option<String>,
}
