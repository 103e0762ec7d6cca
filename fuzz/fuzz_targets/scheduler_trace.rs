//! libFuzzer entry point. The assertions belong in `bodies/scheduler_trace.rs`.
#![no_main]

#[path = "../bodies/scheduler_trace.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body::run(bytes));
