//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_message_panics_a_voter() {
    testkit::corpus::replay("lock_inbox", decoders::inbox);
}
