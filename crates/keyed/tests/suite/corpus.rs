//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_message_stops_the_servers() {
    testkit::corpus::replay("keyed_inbox", decoders::inbox);
}
