//! What the network between hosts carries, and how fast.

/// Largest frame.
pub const MAX_FRAME: usize = 16 << 10;
/// The time in which a notice reaches all hosts. Each second multiplies those that have it by 16.
pub const SPREAD_S: f64 = 5.0;
