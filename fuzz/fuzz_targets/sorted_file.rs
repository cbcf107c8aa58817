#![no_main]

#[path = "../../crates/sorted/tests/decoders/mod.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decoders::file(bytes);
});
