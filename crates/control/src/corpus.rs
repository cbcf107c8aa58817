//! Replays the committed inputs of the fuzz target.

#[path = "../tests/decoders/mod.rs"]
mod decoders;

#[test]
fn decoded_values_encode_again() {
    testkit::corpus::replay("control_value", decoders::values);
}
