//! libFuzzer entry point. The assertions belong in `bodies/figure.rs`.
#![no_main]

#[path = "../bodies/figure.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body::run(bytes));
