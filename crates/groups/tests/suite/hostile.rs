//! Bytes from other nodes, well-formed and not: inputs worth keeping, and inputs at random.

use proptest::prelude::*;

use crate::decoders;

#[test]
fn kept_inputs_are_taken_without_harm() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/corpus/groups_inbox");
    let mut inputs = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        decoders::inbox(&std::fs::read(entry.unwrap().path()).unwrap());
        inputs += 1;
    }
    assert!(inputs >= 6, "the inputs are there");
}

proptest! {
    #[test]
    fn any_request_is_taken_without_harm(
        kind in 0..4_u8,
        bytes in proptest::collection::vec(any::<u8>(), 0..100),
    ) {
        decoders::inbox(&[&[kind][..], &bytes].concat());
    }
}
