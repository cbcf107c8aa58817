//! Bytes from other nodes, well-formed and not.

use proptest::prelude::*;

use crate::decoders;

/// Those of the fuzz target.
#[test]
fn kept_inputs_and_their_beginnings_are_taken_without_harm() {
    for (_, request) in testkit::corpus::inputs("table_inbox") {
        for length in 0..=request.len() {
            decoders::inbox(&request[..length]);
        }
    }
}

proptest! {
    #[test]
    fn anything_is_taken_without_harm(
        envelope in prop_oneof![9 => Just(0), 1 => 1..3_u8],
        kind in 0..12_u8,
        bytes in proptest::collection::vec(any::<u8>(), 0..100),
    ) {
        decoders::inbox(&[&[envelope, kind][..], &bytes].concat());
    }
}
