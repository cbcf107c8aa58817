//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn no_message_stops_the_servers() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/keyed_inbox"))
        .expect("the corpus exists")
    {
        let file = file.expect("it can be listed");
        let (name, input) = (file.file_name(), std::fs::read(file.path()).expect("it can be read"));
        assert_eq!(decoders::inbox(&input), !name.to_string_lossy().starts_with("invalid"), "{name:?}");
    }
}
