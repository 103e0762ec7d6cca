//! Every fault of moves, evacuations, power and health, on the real controller; and a quick cut of what `cargo xtask bench cluster` measures.

/// Defines a test for each fault, which plays it with every seed.
macro_rules! faults {
    ($($name:ident: $play:expr;)+) => {$(
        #[test]
        fn $name() {
            trimtab_sim::for_seeds(stringify!($name), crate::common::SEEDS, $play);
        }
    )+};
}

mod balance;
mod common;
mod evacuation;
mod handover;
mod health;
mod joining;
mod members;
mod move_faults;
mod power;
mod reasons;
mod room;
mod transfer;
