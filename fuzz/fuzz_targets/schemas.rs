//! JSON Schemas, with documents to check.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| skerry_fuzz::schemas::check(data));
