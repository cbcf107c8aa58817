#![no_main]

#[path = "../../crates/storage/tests/decoders/mod.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decoders::write_ahead(bytes);
});
