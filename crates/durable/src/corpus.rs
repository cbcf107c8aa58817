//! Replays the committed inputs of the fuzz targets.

use crate::decoders;

#[test]
fn no_message_panics_a_replica() {
    replay("shards_inbox", decoders::shards_inbox);
}

#[test]
fn no_operation_stops_a_leader() {
    replay("durable_operation", decoders::operations);
}

#[test]
fn no_row_panics_a_leader() {
    replay("durable_rows", decoders::rows);
}

#[test]
fn no_state_stops_other_keys() {
    replay("durable_state", decoders::typed::state);
}

#[test]
fn no_schedule_panics_its_parser() {
    replay("durable_schedule", decoders::schedule);
}

#[test]
fn a_restored_store_serves() {
    replay("durable_backup", decoders::backup);
}

#[test]
fn no_stored_value_panics_its_decoder() {
    replay("durable_value", decoders::value);
}

fn replay(target: &str, accepts: fn(&[u8]) -> bool) {
    for file in std::fs::read_dir(format!("{}/tests/corpus/{target}", env!("CARGO_MANIFEST_DIR")))
        .expect("the corpus exists")
    {
        let file = file.expect("it can be listed");
        let (name, input) = (file.file_name(), std::fs::read(file.path()).expect("it can be read"));
        assert_eq!(accepts(&input), !name.to_string_lossy().starts_with("invalid"), "{name:?}");
    }
}
