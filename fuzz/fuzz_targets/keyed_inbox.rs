#![no_main]

#[path = "../../crates/keyed/tests/decoders/mod.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decoders::inbox(bytes);
});
