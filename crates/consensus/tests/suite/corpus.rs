//! Replays the committed inputs of the fuzz targets.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_request_stops_a_replica() {
    replay("consensus_request", decoders::requests);
}

#[test]
fn no_response_stops_a_replica() {
    replay("consensus_response", decoders::responses);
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
