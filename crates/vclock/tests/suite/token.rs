//! Text tokens.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use proptest::prelude::*;
use uuid::Uuid;
use vclock::{CausalContext, DecodeError, StampedVClock, VClock, strategies};

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(miri) { 2 } else { 256 }, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_token_is_base64url_and_reads_back(
        clock in strategies::vclock(any::<u128>().prop_map(Uuid::from_u128), 0..6),
        context in strategies::causal_context("[a/\"é]{0,3}", 0..6),
        stamped in strategies::stamped_vclock(any::<u64>(), 0..4, any::<u64>()),
    ) {
        prop_assert_eq!(clock.to_token(), BASE64_URL_SAFE_NO_PAD.encode(clock.to_bytes()));
        prop_assert_eq!(VClock::from_token(&clock.to_token()), Ok(clock));
        prop_assert_eq!(CausalContext::from_token(&context.to_token()), Ok(context));
        prop_assert_eq!(StampedVClock::<u64>::from_token(&stamped.to_token())?.to_bytes(), stamped.to_bytes());
    }

    #[test]
    fn a_truncated_or_extended_token_is_rejected(clock in strategies::vclock(any::<u64>(), 0..4)) {
        let token = clock.to_token();
        for length in 0..token.len() {
            prop_assert!(VClock::<u64>::from_token(&token[..length]).is_err());
        }
        prop_assert!(VClock::<u64>::from_token(&(token + "A")).is_err());
    }
}

#[test]
fn a_malformed_token_names_its_fault() {
    let read = VClock::<String>::from_token;
    for (token, offset) in [("\"AQA\"", 0), ("AQA=", 3), ("A+A", 1), ("AQé", 2), ("AQB", 2), ("A", 0)] {
        assert_eq!(read(token), Err(DecodeError::Token { offset }), "{token}");
    }
    assert_eq!(read(""), Err(DecodeError::Form { found: None }));
    assert_eq!(read(&CausalContext::<String>::new().to_token()), Err(DecodeError::Form { found: Some(2) }));
}
