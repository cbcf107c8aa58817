//! Replays the committed inputs of the fuzz targets.

use crate::decoders;

#[test]
fn no_message_panics_a_replica() {
    testkit::corpus::replay("shards_inbox", decoders::shards_inbox);
}

#[test]
fn no_operation_stops_a_leader() {
    testkit::corpus::replay("durable_operation", decoders::operations);
}

#[test]
fn no_row_panics_a_leader() {
    testkit::corpus::replay("durable_rows", decoders::rows);
}

#[test]
fn no_state_stops_other_keys() {
    testkit::corpus::replay("durable_state", decoders::typed::state);
}

#[test]
fn no_schedule_panics_its_parser() {
    testkit::corpus::replay("durable_schedule", decoders::schedule);
}

#[test]
fn a_restored_store_serves() {
    testkit::corpus::replay("durable_backup", decoders::backup);
}

#[test]
fn no_stored_value_panics_its_decoder() {
    testkit::corpus::replay("durable_value", decoders::value);
}
