//! The default security: Noise `NNpsk0` keyed by the cookie, then AES-256-GCM records.
//!
//! ```text
//! dialer                                          acceptor
//!   preamble, psk, e, {hello}          ──────▶     wrong cookie fails here, before any state changes
//!                                      ◀──────     preamble, e, ee, {welcome}; or the preamble alone: refused
//!   record 0: FINISH                   ──────▶     keys confirmed
//!                                      ◀──────     record 0: READY or a refusal
//! ```
//!
//! Both ends prove that they hold the cookie, and each session has keys of its own that the cookie alone does not
//! give away later (forward secrecy). Source: T. Perrin, "The Noise Protocol Framework", revision 34, patterns
//! `NN` with `psk0`.
//!
//! The records' keys come from Noise's own split, each half taken through a labelled derivation. They are never
//! derived from the handshake hash, which does not contain the Diffie–Hellman secret, and the handshake state is
//! dropped without ever becoming a transport of its own.
//!
//! A node may hold several cookies while one is changed for another. It dials under its primary one and, where that is
//! refused, under each of the others. As an acceptor it tries all of them on the first message.

use std::fmt;
use std::sync::Arc;

use netcore::{BoxFuture, HandshakeError, NodeId};
use snow::{Builder, HandshakeState};
use tokio::io::AsyncWriteExt;
use zeroize::Zeroize;

use super::session_keys::{Key, Keys, SessionKeys};
use super::{
    Channel, Cookie, KeyRing, MESSAGE_BYTES_MAX, PREAMBLE_BYTES, Security, preamble, read_answer,
    read_preamble, record, say_who_refuses, write_message,
};
use crate::proto::hello::{self, Hello};
use crate::transport::Connection;

/// Mutual authentication, secrecy and forward secrecy from the cluster's cookie.
pub struct Noise {
    keys: Arc<Keys>,
}

impl Noise {
    /// Creates the security for one cookie.
    #[must_use]
    pub fn new(cookie: &Cookie) -> Self {
        Self::with_keys(&KeyRing::new(cookie.clone()))
    }

    /// Creates the security for any of these cookies.
    #[must_use]
    pub fn with_keys(keys: &KeyRing) -> Self {
        Self { keys: Arc::new(Keys::new(keys)) }
    }

    /// Replaces the cookies.
    pub(crate) fn set_keys(&self, keys: &KeyRing) {
        self.keys.replace(keys);
    }

    /// How many cookies there are to dial under.
    pub(crate) fn count(&self) -> usize {
        self.keys.now().len()
    }

    /// Identifies the dialer from a connection's first bytes, for a proxy that forwards them unchanged. Returns `None` if more
    /// bytes are needed.
    ///
    /// # Errors
    ///
    /// Returns [`HandshakeError`] if the bytes do not start a handshake with this cookie.
    pub fn dialer(&self, bytes: &[u8]) -> Result<Option<NodeId>, HandshakeError> {
        let Some((preamble, rest)) = bytes.split_first_chunk::<PREAMBLE_BYTES>() else { return Ok(None) };
        let length = usize::from(u16::from_be_bytes([preamble[6], preamble[7]]));
        if *preamble != super::preamble(MODE, length)? {
            return Err(HandshakeError::Malformed);
        }
        let Some(first) = rest.get(..length) else { return Ok(None) };
        let (_, _, hello) = self.open_first(preamble, first)?;
        let hello: Hello = hello::decode(&hello).ok_or(HandshakeError::Malformed)?;
        Ok(Some(hello.node.id))
    }

    /// Opens a dialer's first message by whichever key does.
    fn open_first(
        &self,
        preamble: &[u8],
        first: &[u8],
    ) -> Result<(Arc<Key>, HandshakeState, Vec<u8>), HandshakeError> {
        let mut opened = Err(HandshakeError::Authentication);
        // Try all keys, so that the timing does not reveal which one matched.
        for key in self.keys.now().iter() {
            let mut handshake = builder(key, preamble)?.build_responder().map_err(internal)?;
            if let Ok(hello) = open(&mut handshake, first) {
                opened = Ok((Arc::clone(key), handshake, hello));
            }
        }
        opened
    }

    /// The dialing end, under the key at this place.
    pub(crate) async fn dial(
        &self,
        place: usize,
        mut connection: Connection,
        hello: Vec<u8>,
    ) -> Result<(Channel, Vec<u8>), HandshakeError> {
        let keys = self.keys.now();
        // One may have been retired since they were counted.
        let key = keys.get(place).ok_or(HandshakeError::Authentication)?;
        let preamble = preamble(MODE, hello.len() + FIRST_OVERHEAD_BYTES)?;
        let mut handshake = builder(key, &preamble)?.build_initiator().map_err(internal)?;
        let mut first = vec![0; PREAMBLE_BYTES + MESSAGE_BYTES_MAX];
        first[..PREAMBLE_BYTES].copy_from_slice(&preamble);
        let bytes = handshake.write_message(&hello, &mut first[PREAMBLE_BYTES..]).map_err(internal)?;
        connection.write.write_all(&first[..PREAMBLE_BYTES + bytes]).await?;
        connection.write.flush().await?;
        let second = read_answer(&mut connection.read, MODE).await?;
        let welcome = open(&mut handshake, &second)?;
        Ok((channel(connection, handshake, (&self.keys, key)), welcome))
    }
}

impl fmt::Debug for Noise {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Noise").finish_non_exhaustive()
    }
}

impl Security for Noise {
    fn client(
        &self,
        connection: Connection,
        hello: Vec<u8>,
    ) -> BoxFuture<'_, Result<(Channel, Vec<u8>), HandshakeError>> {
        Box::pin(self.dial(0, connection, hello))
    }

    fn server<'a>(
        &'a self,
        mut connection: Connection,
        welcome: Vec<u8>,
        authentic: &'a (dyn Fn() + Send + Sync),
    ) -> BoxFuture<'a, Result<(Channel, Vec<u8>), HandshakeError>> {
        Box::pin(async move {
            let first = read_preamble(&mut connection.read, MODE).await;
            let opened = first.and_then(|(preamble, first)| self.open_first(&preamble, &first));
            let (key, mut handshake, hello) = match opened {
                Ok(opened) => opened,
                Err(error) => {
                    say_who_refuses(&mut connection, MODE, &error).await;
                    return Err(error);
                }
            };
            authentic();
            let mut second = vec![0; MESSAGE_BYTES_MAX];
            let bytes = handshake.write_message(&welcome, &mut second).map_err(internal)?;
            write_message(&mut connection.write, MODE, &second[..bytes]).await?;
            Ok((channel(connection, handshake, (&self.keys, &key)), hello))
        })
    }

    fn noise(&self) -> Option<&Noise> {
        Some(self)
    }
}

/// A handshake that this key authenticates.
fn builder<'a>(key: &'a Key, prologue: &'a [u8]) -> Result<Builder<'a>, HandshakeError> {
    let pattern = PATTERN.parse().expect("the pattern is a valid Noise name");
    Builder::new(pattern)
        .psk(0, key.psk.bytes())
        .and_then(|builder| builder.prologue(prologue))
        .map_err(internal)
}

/// Opens a handshake message; failure means another cookie, or tampering.
fn open(handshake: &mut HandshakeState, message: &[u8]) -> Result<Vec<u8>, HandshakeError> {
    let mut payload = vec![0; MESSAGE_BYTES_MAX];
    let bytes = handshake.read_message(message, &mut payload).map_err(|_| HandshakeError::Authentication)?;
    payload.truncate(bytes);
    Ok(payload)
}

/// Takes the two directions' keys out of a finished handshake, which ends here. `keys`: the node's, and the one that it has
/// proven.
fn channel(
    connection: Connection,
    mut handshake: HandshakeState,
    (keys, proven): (&Arc<Keys>, &Key),
) -> Channel {
    assert!(handshake.is_handshake_finished(), "keys are taken only from a finished handshake");
    let hash = handshake.get_handshake_hash().try_into().expect("SHA-256 has 32 bytes");
    let session_keys = SessionKeys::proven_by(Arc::clone(keys), proven, hash, handshake.is_initiator());
    // Not taken apart, which would copy them.
    let mut halves = handshake.dangerously_get_raw_split();
    let channel = record::channel(connection, (&halves.0, &halves.1), session_keys);
    halves.0.zeroize();
    halves.1.zeroize();
    channel
}

/// What snow reports other than a failed authentication is a message over its limits.
fn internal(_error: snow::Error) -> HandshakeError {
    HandshakeError::Malformed
}

const PATTERN: &str = "Noise_NNpsk0_25519_AESGCM_SHA256";
const MODE: u8 = 1;
/// What Noise adds to the first payload: an ephemeral key and a tag.
const FIRST_OVERHEAD_BYTES: usize = 32 + 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{self, assert_bytes};
    use crate::{Address, Role};

    /// A channel whose connection is of no use: only its keys are.
    fn keys(noise: &Noise, handshake: HandshakeState) -> Channel {
        let nowhere = Address::new("golden", 1).unwrap();
        let connection = Connection::new(tokio::io::empty(), tokio::io::sink(), nowhere);
        channel(connection, handshake, (&noise.keys, &noise.keys.now()[0]))
    }

    fn record(channel: &mut Channel, plain: &[u8]) -> Vec<u8> {
        let header = u16::try_from(plain.len() + channel.seal.overhead_bytes()).unwrap().to_be_bytes();
        let mut record = [&header[..], plain].concat();
        channel.seal.seal(header, &mut record, 2).unwrap();
        record
    }

    /// A handshake of fixed ephemeral keys, byte by byte, and the first records of both directions.
    #[test]
    fn golden_bytes_of_a_handshake_and_its_records() {
        let cookie: Cookie = "5a".repeat(32).parse().unwrap();
        let noise = Noise::new(&cookie);
        let hello = hello::encode(&golden::hello("a", Role::Client, 4));
        let welcome = hello::encode(&golden::welcome());
        let prologue = preamble(MODE, hello.len() + FIRST_OVERHEAD_BYTES).unwrap();
        let key = &noise.keys.now()[0];
        let builder = |secret| builder(key, &prologue).unwrap().fixed_ephemeral_key_for_testing_only(secret);
        let mut dialer = builder(&[0x11; 32]).build_initiator().unwrap();
        let mut acceptor = builder(&[0x22; 32]).build_responder().unwrap();

        let mut message = [0; MESSAGE_BYTES_MAX];
        let bytes = dialer.write_message(&hello, &mut message).unwrap();
        assert_bytes("message 1", &[&prologue[..], &message[..bytes]].concat());
        assert_eq!(open(&mut acceptor, &message[..bytes]).unwrap(), hello);
        let bytes = acceptor.write_message(&welcome, &mut message).unwrap();
        assert_bytes("message 2", &[&preamble(MODE, bytes).unwrap()[..], &message[..bytes]].concat());
        assert_eq!(open(&mut dialer, &message[..bytes]).unwrap(), welcome);

        let (mut dialer, mut acceptor) = (keys(&noise, dialer), keys(&noise, acceptor));
        assert_bytes("record 0 of the dialer", &record(&mut dialer, b"first of the dialer"));
        assert_bytes("record 1 of the dialer", &record(&mut dialer, b"second of the dialer"));
        assert_bytes("record 0 of the acceptor", &record(&mut acceptor, b"first of the acceptor"));
        assert_bytes("key proof of the dialer", &dialer.keys.unwrap().proofs());
        assert_bytes("key proof of the acceptor", &acceptor.keys.unwrap().proofs());
    }

    #[test]
    fn a_proxy_with_the_cookie_learns_who_dials() {
        let noise = Noise::new(&"5a".repeat(32).parse().unwrap());
        let hello = hello::encode(&golden::hello("a", Role::Client, 4));
        let preamble = preamble(MODE, hello.len() + FIRST_OVERHEAD_BYTES).unwrap();
        let key = &noise.keys.now()[0];
        let mut dialer = builder(key, &preamble).unwrap().build_initiator().unwrap();
        let mut message = [0; MESSAGE_BYTES_MAX];
        let bytes = dialer.write_message(&hello, &mut message).unwrap();
        let sent = [&preamble[..], &message[..bytes], b"what follows"].concat();
        let whole = PREAMBLE_BYTES + bytes;
        for bytes in 0..whole {
            assert!(noise.dialer(&sent[..bytes]).unwrap().is_none(), "{bytes}");
        }
        for bytes in [whole, sent.len()] {
            assert_eq!(noise.dialer(&sent[..bytes]).unwrap(), Some(NodeId::new("a").unwrap()));
        }
        assert!(Noise::new(&"5b".repeat(32).parse().unwrap()).dialer(&sent).is_err());
        assert!(noise.dialer(b"GET / HTTP/1.1").is_err());
    }

    #[test]
    fn golden_bytes_of_a_refusal() {
        assert_bytes("refusal of a handshake", &preamble(MODE, 0).unwrap());
    }
}
