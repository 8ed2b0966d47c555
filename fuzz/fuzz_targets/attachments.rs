//! Names of files, steps of their transfers, and ranges.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| skerry_fuzz::attachments::check(data));
