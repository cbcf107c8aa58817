//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_request_stops_a_replica() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/consensus_request"))
        .expect("the corpus exists")
    {
        let file = file.expect("it can be listed");
        let (name, input) = (file.file_name(), std::fs::read(file.path()).expect("it can be read"));
        assert_eq!(decoders::requests(&input), !name.to_string_lossy().starts_with("invalid"), "{name:?}");
    }
}
