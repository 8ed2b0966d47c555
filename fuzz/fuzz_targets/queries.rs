//! Queries, cursors and index definitions.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    skerry_fuzz::queries::check(data);
});
