#![no_main]

#[expect(dead_code, reason = "other targets call the other functions")]
#[path = "../../crates/durable/tests/decoders/mod.rs"]
mod decoders;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decoders::typed::state(bytes);
});
