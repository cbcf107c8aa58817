//! Bytes from other nodes, well-formed and not: inputs worth keeping, and inputs at random.

use proptest::prelude::*;

use crate::decoders;

#[test]
fn kept_inputs_are_taken_without_harm() {
    for (_, input) in testkit::corpus::inputs("groups_inbox") {
        decoders::inbox(&input);
    }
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
