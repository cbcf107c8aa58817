//! What holds cookies, or proves them.

use std::sync::Arc;

use crate::security::{KeyRing, Keys, SessionKeys, after_proofs};

/// The same bytes as the body of KEYS, as a message inside TLS, and as a node's file of keys. They prove a cookie only if its proof is
/// among them, and a ring that was read has a primary key and no more than it may.
pub fn keys(data: &[u8]) {
    let cookie = "5a".repeat(32).parse().expect("a cookie is 64 digits");
    let own = Arc::new(Keys::new(&KeyRing::new(cookie)));
    let [dialer, acceptor] = [true, false].map(|dials| SessionKeys::new(Arc::clone(&own), [7; 32], dials));
    let proof = dialer.proofs();
    let has_proof = |bytes: &[u8]| bytes.chunks(proof.len()).take(KeyRing::MAX).any(|one| one == proof);

    // No fuzzer finds a proof by itself.
    let (before, after) = data.split_at(data.len() / 2);
    for bytes in [data, &[before, &proof, after].concat()] {
        acceptor.came(bytes);
        assert_eq!(!acceptor.common().is_empty(), has_proof(bytes));
        if let Ok(rest) = after_proofs(&acceptor, bytes) {
            assert!(has_proof(&bytes[1..bytes.len() - rest.len()]));
        }
    }

    if let Some(ring) = str::from_utf8(data).ok().and_then(KeyRing::parse) {
        assert!((1..=KeyRing::MAX).contains(&ring.names().count()));
    }
}
