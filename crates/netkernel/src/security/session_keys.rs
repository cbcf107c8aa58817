//! Which of its node's cookies a session's peer holds.
//!
//! A handshake proves one cookie. When the keys change, each end proves all its cookies over the existing session, so that the
//! session survives the retirement of its original cookie:
//!
//! ```text
//! KEYS = for each key: blake3::keyed_hash(key's proof secret, handshake hash | 1 if the sender dialed, else 0)
//! ```
//!
//! TLS proves no cookie, so the same proofs stand in its first messages.
//!
//! The handshake hash binds a proof to its session. A man in the middle with the old cookie has two sessions with different
//! hashes, so cannot relay a proof. Source: T. Perrin, "The Noise Protocol Framework", revision 34, section 11.2, channel
//! binding. With TLS, an exported value replaces the hash (RFC 9266).

use std::sync::{Arc, Mutex, PoisonError, RwLock};

use netcore::KeyName;

use super::secret::Secret;
use super::{Cookie, KeyRing};

/// The keys of a running node, the primary first.
pub(crate) struct Keys(RwLock<Arc<[Arc<Key>]>>);

/// A cookie, in the forms that sessions need.
pub(super) struct Key {
    name: KeyName,
    /// Authenticates the messages of a handshake.
    pub(super) psk: Secret,
    /// Proves the cookie by a session that was made under another.
    proof: Secret,
}

impl Keys {
    pub(crate) fn new(ring: &KeyRing) -> Self {
        Self(RwLock::new(Self::of(ring)))
    }

    pub(super) fn replace(&self, ring: &KeyRing) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Self::of(ring);
    }

    pub(super) fn now(&self) -> Arc<[Arc<Key>]> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn of(ring: &KeyRing) -> Arc<[Arc<Key>]> {
        let key = |cookie: &Cookie| Key {
            name: cookie.name(),
            psk: Secret::derive("clusterluck netkernel v1 psk", cookie.secret()),
            proof: Secret::derive("clusterluck netkernel v1 key proof", cookie.secret()),
        };
        ring.cookies().iter().map(key).map(Arc::new).collect()
    }
}

/// What the peer of one session has proven to hold.
pub(crate) struct SessionKeys {
    own: Arc<Keys>,
    handshake_hash: [u8; 32],
    is_dialer: bool,
    /// Its last proofs. They are kept, because this node may be given their keys later.
    proven: Mutex<Vec<blake3::Hash>>,
}

impl SessionKeys {
    /// Those of a session whose peer has proven nothing so far.
    pub(crate) fn new(own: Arc<Keys>, handshake_hash: [u8; 32], is_dialer: bool) -> Self {
        Self { own, handshake_hash, is_dialer, proven: Mutex::default() }
    }

    /// Those of a session whose handshake has proven `key`.
    pub(super) fn proven_by(own: Arc<Keys>, key: &Key, handshake_hash: [u8; 32], is_dialer: bool) -> Self {
        let this = Self::new(own, handshake_hash, is_dialer);
        this.set_proven(vec![this.proof(key, !is_dialer)]);
        this
    }

    pub(super) fn is_dialer(&self) -> bool {
        self.is_dialer
    }

    fn proof(&self, key: &Key, by_dialer: bool) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(key.proof.bytes());
        hasher.update(&self.handshake_hash).update(&[u8::from(by_dialer)]);
        hasher.finalize()
    }

    fn set_proven(&self, proofs: Vec<blake3::Hash>) {
        *self.proven.lock().unwrap_or_else(PoisonError::into_inner) = proofs;
    }

    /// This end's proofs: the body of a KEYS frame.
    pub(crate) fn proofs(&self) -> Vec<u8> {
        self.own.now().iter().flat_map(|key| *self.proof(key, self.is_dialer).as_bytes()).collect()
    }

    /// The peer's KEYS frame came. Its proofs take the place of earlier ones: it may have retired a key.
    pub(crate) fn came(&self, body: &[u8]) {
        let (proofs, _later_fields) = body.as_chunks();
        self.set_proven(
            proofs.iter().take(KeyRing::MAX).map(|proof| blake3::Hash::from_bytes(*proof)).collect(),
        );
    }

    /// The keys that both ends hold, in this node's order. The session lasts for as long as there is one.
    pub(crate) fn common(&self) -> Vec<KeyName> {
        let own = self.own.now();
        let proven = self.proven.lock().unwrap_or_else(PoisonError::into_inner);
        // Hashes are compared in constant time.
        let holds = |key: &&Arc<Key>| {
            let wanted = self.proof(key, !self.is_dialer);
            proven.contains(&wanted)
        };
        own.iter().filter(holds).map(|key| key.name).collect()
    }

    /// Whether the handshake has proven all that there is.
    pub(crate) fn is_settled(&self) -> bool {
        self.own.now().len() == 1 && self.common().len() == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cookie(digit: u8) -> Cookie {
        digit.to_string().repeat(64).parse().unwrap()
    }

    fn ring(digits: &[u8]) -> KeyRing {
        let mut ring = KeyRing::new(cookie(digits[0]));
        for digit in &digits[1..] {
            ring.add(cookie(*digit)).unwrap();
        }
        ring
    }

    /// Both ends of a session made with cookie 1. The hashes differ only if there is a man in the middle.
    fn session(hashes: [u8; 2]) -> [SessionKeys; 2] {
        [true, false].map(|is_dialer| {
            let own = Arc::new(Keys::new(&ring(&[1])));
            let key = &own.now()[0];
            SessionKeys::proven_by(own.clone(), key, [hashes[usize::from(is_dialer)]; 32], is_dialer)
        })
    }

    fn names(digits: &[u8]) -> Vec<KeyName> {
        digits.iter().map(|digit| cookie(*digit).name()).collect()
    }

    #[test]
    fn a_session_outlives_the_key_it_was_made_under() {
        let [dialer, acceptor] = session([7, 7]);
        assert!(dialer.is_settled() && acceptor.is_settled());
        dialer.own.replace(&ring(&[2, 1]));
        acceptor.came(&dialer.proofs());
        assert_eq!(acceptor.common(), names(&[1]));
        // The proof came before the key it is for.
        acceptor.own.replace(&ring(&[1, 2]));
        dialer.came(&acceptor.proofs());
        assert_eq!((dialer.common(), acceptor.common()), (names(&[2, 1]), names(&[1, 2])));
        dialer.own.replace(&ring(&[2]));
        acceptor.came(&dialer.proofs());
        assert_eq!((dialer.common(), acceptor.common()), (names(&[2]), names(&[2])));
    }

    #[test]
    fn a_proof_is_worth_nothing_when_reflected_or_in_another_session() {
        for (reflects, hashes) in [(true, [7, 7]), (false, [7, 8])] {
            let [dialer, acceptor] = session(hashes);
            dialer.own.replace(&ring(&[1, 2]));
            acceptor.own.replace(&ring(&[1, 2]));
            let proofs = if reflects { acceptor.proofs() } else { dialer.proofs() };
            acceptor.came(&proofs);
            assert_eq!(acceptor.common(), []);
        }
    }

    #[test]
    fn no_more_proofs_are_kept_than_a_node_has_keys() {
        let [dialer, acceptor] = session([7, 7]);
        let proof = dialer.proofs();
        for (body, is_proven) in [
            ([&[9; 96][..], &proof].concat(), true),
            ([&[9; 128][..], &proof].concat(), false),
            ([&proof[..], b"later"].concat(), true),
            (proof[..31].to_vec(), false),
            (Vec::new(), false),
        ] {
            acceptor.came(&body);
            assert_eq!(!acceptor.common().is_empty(), is_proven, "{} bytes", body.len());
        }
    }
}
