#![no_main]

#[path = "../../crates/control/tests/decoders/mod.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decoders::values(bytes);
});
