//! Replays the committed inputs of the fuzz target.

#[path = "../tests/decoders/mod.rs"]
mod decoders;

#[test]
fn decoded_values_encode_again() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/control_value"))
        .expect("the corpus exists")
    {
        let file = file.expect("it can be listed");
        let (name, input) = (file.file_name(), std::fs::read(file.path()).expect("it can be read"));
        assert_eq!(decoders::values(&input), !name.to_string_lossy().starts_with("invalid"), "{name:?}");
    }
}
