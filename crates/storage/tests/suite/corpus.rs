//! Replays the committed inputs of the fuzz target.

#[path = "../decoders/mod.rs"]
mod decoders;

#[test]
fn a_damaged_log_invents_no_record() {
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/storage_write_ahead"))
        .expect("the corpus exists")
    {
        let file = file.expect("it can be listed");
        let (name, input) = (file.file_name(), std::fs::read(file.path()).expect("it can be read"));
        assert_eq!(decoders::write_ahead(&input), !name.to_string_lossy().starts_with("invalid"), "{name:?}");
    }
}
