//! Replays the committed inputs of the fuzz targets.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_command_panics_a_node() {
    testkit::corpus::replay("control_command", decoders::commands);
}

#[test]
fn no_relayed_message_panics_a_node() {
    testkit::corpus::replay("clusterluck_relay", decoders::relay);
}
