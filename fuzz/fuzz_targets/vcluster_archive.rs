//! libFuzzer entry point. The assertions belong in `bodies/vcluster_archive.rs`.
#![no_main]

#[path = "../bodies/vcluster_archive.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| body::run(bytes));
