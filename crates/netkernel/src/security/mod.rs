//! Authentication and encryption of connections.

mod cookie;
mod insecure;
mod key_ring;
mod noise;
#[cfg(feature = "passphrase")]
mod passphrase;
mod record;
mod secret;
mod secret_file;
mod session_keys;
#[cfg(feature = "tls")]
mod tls;

use std::fmt;
use std::sync::Arc;

use netcore::{BoxFuture, HandshakeError, NodeId, Role};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

pub use cookie::{Cookie, CookieError, Revealed};
pub use insecure::Insecure;
pub use key_ring::KeyRing;
pub use noise::Noise;
#[cfg(feature = "passphrase")]
pub use passphrase::PassphraseError;
pub(crate) use session_keys::SessionKeys;
#[cfg(feature = "tls")]
pub use tls::{Tls, TlsError};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use {session_keys::Keys, tls::after_proofs};

use crate::transport::Connection;

/// Secures connections. During the handshake, each end sends one short message with the same protection as the channel.
///
/// # Contract
///
/// `testing::security` (feature `test-util`) checks an implementation.
///
/// - Each end gets the other's message unchanged. A message has at most 1 KiB.
/// - A peer with other credentials fails the handshake at both ends. Any peer that passes has full access.
/// - The acceptor calls `authentic` once, as soon as the dialer has proven itself. Until then the kernel drops that handshake first,
///   and allows it little time: see [`round_trips`](Self::round_trips).
/// - The handshake flushes what it writes, and accepts bytes in pieces of any size. Bytes that it has read ahead stay readable
///   from the [`Channel`].
/// - A [`Seal`] adds a fixed overhead of at most 535 bytes. With any overhead, a record opens only unchanged, once, in order, and
///   at the other end of its own channel. A security that encrypts the [`Connection`] itself, as a TLS stream does, needs none.
/// - Bad input is an error, never a panic. Implementations set no time limits; the kernel does.
pub trait Security: Send + Sync + fmt::Debug + 'static {
    /// Runs the dialer's handshake. It sends `hello`, and returns the channel and the acceptor's message.
    ///
    /// # Errors
    ///
    /// [`HandshakeError`]; the connection is unusable afterwards.
    fn client(
        &self,
        connection: Connection,
        hello: Vec<u8>,
    ) -> BoxFuture<'_, Result<(Channel, Vec<u8>), HandshakeError>>;

    /// Runs the acceptor's handshake. It authenticates the dialer's message, reports that through `authentic`, and sends
    /// `welcome`. It returns the channel and the dialer's message.
    ///
    /// # Errors
    ///
    /// [`HandshakeError`]; the connection is unusable afterwards.
    fn server<'a>(
        &'a self,
        connection: Connection,
        welcome: Vec<u8>,
        authentic: &'a (dyn Fn() + Send + Sync),
    ) -> BoxFuture<'a, Result<(Channel, Vec<u8>), HandshakeError>>;

    /// Returns the cookie-based security that this is or wraps, if any. The kernel uses it to change keys
    /// ([`Kernel::set_keys`](crate::Kernel::set_keys)), and to retry a dial with another key. The default is `None`.
    fn noise(&self) -> Option<&Noise> {
        None
    }

    /// Replaces the cookies, as described at [`Kernel::set_keys`](crate::Kernel::set_keys). Returns `false` if this security
    /// uses none. The default delegates to [`noise`](Self::noise).
    fn set_keys(&self, keys: &KeyRing) -> bool {
        self.noise().inspect(|noise| noise.set_keys(keys)).is_some()
    }

    /// The number of round trips that the acceptor needs after the dialer's first bytes to authenticate it. The kernel allows a
    /// second for each. Default 0.
    fn round_trips(&self) -> u32 {
        0
    }

    /// Runs periodic maintenance. The kernel calls it once a minute, and it must return quickly. The default does nothing.
    fn refresh(&self) {}
}

impl<T: Security + ?Sized> Security for Arc<T> {
    fn client(
        &self,
        connection: Connection,
        hello: Vec<u8>,
    ) -> BoxFuture<'_, Result<(Channel, Vec<u8>), HandshakeError>> {
        T::client(self, connection, hello)
    }

    fn server<'a>(
        &'a self,
        connection: Connection,
        welcome: Vec<u8>,
        authentic: &'a (dyn Fn() + Send + Sync),
    ) -> BoxFuture<'a, Result<(Channel, Vec<u8>), HandshakeError>> {
        T::server(self, connection, welcome, authentic)
    }

    fn noise(&self) -> Option<&Noise> {
        T::noise(self)
    }

    fn set_keys(&self, keys: &KeyRing) -> bool {
        T::set_keys(self, keys)
    }

    fn round_trips(&self) -> u32 {
        T::round_trips(self)
    }

    fn refresh(&self) {
        T::refresh(self);
    }
}

/// A connection with the means to seal and open its records.
#[non_exhaustive]
pub struct Channel {
    /// The reading half of the connection.
    pub read: Box<dyn AsyncRead + Send + Unpin>,
    /// The writing half of the connection.
    pub write: Box<dyn AsyncWrite + Send + Unpin>,
    /// Encrypts this end's records.
    pub seal: Box<dyn Seal>,
    /// Decrypts the other end's records.
    pub open: Box<dyn Open>,
    /// Which cookies the other end has proven to hold, where there are any.
    pub(crate) keys: Option<Arc<SessionKeys>>,
    /// Whether the other end's certificate lets it have this id and role, where there are certificates.
    pub(crate) certifies: Option<Certifies>,
}

type Certifies = Box<dyn Fn(&NodeId, Role) -> bool + Send>;

impl Channel {
    /// A channel over a connection.
    #[must_use]
    pub fn new(connection: Connection, seal: Box<dyn Seal>, open: Box<dyn Open>) -> Self {
        Self { read: connection.read, write: connection.write, seal, open, keys: None, certifies: None }
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Channel").finish_non_exhaustive()
    }
}

/// Seals records in the order they are sent.
pub trait Seal: Send {
    /// How many bytes sealing adds to a record.
    fn overhead_bytes(&self) -> usize;

    /// Seals `record[start..]` in place, and appends a tag that authenticates it together with `header`.
    ///
    /// # Errors
    ///
    /// Returns [`RecordError`] if the key is exhausted. Nothing more may be sent.
    fn seal(&mut self, header: [u8; 2], record: &mut Vec<u8>, start: usize) -> Result<(), RecordError>;
}

/// Opens records in the order they were sealed.
pub trait Open: Send {
    /// How many bytes sealing added to a record.
    fn overhead_bytes(&self) -> usize;

    /// Decrypts a record in place, and returns the length of its plaintext.
    ///
    /// # Errors
    ///
    /// [`RecordError`] if it is not the next record the other end sealed.
    fn open(&mut self, header: [u8; 2], record: &mut [u8]) -> Result<usize, RecordError>;
}

/// A record was forged, corrupted, replayed or reordered, or a key is exhausted. The session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a record failed authentication")]
pub struct RecordError;

/// The first bytes each end sends: magic, version, mode and the length of what follows. The dialer's are bound into
/// the handshake, so changing them makes it fail; each end accepts its own version and mode only: nothing can be
/// negotiated down.
pub(crate) const PREAMBLE_BYTES: usize = 8;
const MAGIC: [u8; 4] = *b"CLK1";
const VERSION: u8 = 1;
/// The maximum handshake message size, which bounds what an unauthenticated peer can make a node buffer.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// The preamble before a first message of `bytes` bytes.
fn preamble(mode: u8, bytes: usize) -> Result<[u8; PREAMBLE_BYTES], HandshakeError> {
    if bytes > MESSAGE_BYTES_MAX {
        return Err(HandshakeError::Malformed);
    }
    let length = u16::try_from(bytes).map_err(|_| HandshakeError::Malformed)?.to_be_bytes();
    let [m0, m1, m2, m3] = MAGIC;
    Ok([m0, m1, m2, m3, VERSION, mode, length[0], length[1]])
}

/// Reads a preamble and the message it announces.
async fn read_preamble(
    read: &mut (dyn AsyncRead + Send + Unpin),
    expected_mode: u8,
) -> Result<([u8; PREAMBLE_BYTES], Vec<u8>), HandshakeError> {
    let mut preamble = [0; PREAMBLE_BYTES];
    read_exact(read, &mut preamble).await?;
    if preamble[..4] != MAGIC {
        return Err(HandshakeError::NotClusterluck);
    }
    let (version, mode, length) = (preamble[4], preamble[5], [preamble[6], preamble[7]]);
    // The rest has another version's or mode's format. Read and discard it, because closing with unread bytes resets the
    // connection and loses our answer.
    if version != VERSION {
        skip(read, length).await?;
        return Err(HandshakeError::Version { version, ours: VERSION });
    }
    if mode != expected_mode {
        skip(read, length).await?;
        return Err(HandshakeError::Mode { theirs: mode, ours: expected_mode });
    }
    let message = read_body(read, length).await?;
    Ok((preamble, message))
}

/// Passes over a message of this length, or what comes of it.
async fn skip(read: &mut (dyn AsyncRead + Send + Unpin), length: [u8; 2]) -> Result<(), HandshakeError> {
    let message = u64::from(u16::from_be_bytes(length));
    tokio::io::copy(&mut read.take(message), &mut tokio::io::sink()).await?;
    Ok(())
}

/// Reads the acceptor's answer. An empty one is a refusal: the acceptor could not open the dialer's message.
async fn read_answer(
    read: &mut (dyn AsyncRead + Send + Unpin),
    expected_mode: u8,
) -> Result<Vec<u8>, HandshakeError> {
    let (_, message) = read_preamble(read, expected_mode).await?;
    if message.is_empty() { Err(HandshakeError::Authentication) } else { Ok(message) }
}

/// Sends only the preamble to a dialer with a different version, mode or cookie, so that it can report the cause. Other
/// protocols get no answer.
async fn say_who_refuses(connection: &mut Connection, mode: u8, error: &HandshakeError) {
    if !matches!(
        error,
        HandshakeError::Version { .. } | HandshakeError::Mode { .. } | HandshakeError::Authentication
    ) {
        return;
    }
    if let Ok(notice) = preamble(mode, 0) {
        // The dialer may already have disconnected.
        let _gone = connection.write.write_all(&notice).await;
        let _closed = connection.write.shutdown().await;
    }
}

/// Writes a message after a preamble.
async fn write_message(
    write: &mut (dyn AsyncWrite + Send + Unpin),
    mode: u8,
    message: &[u8],
) -> Result<(), HandshakeError> {
    write.write_all(&[&preamble(mode, message.len())?[..], message].concat()).await?;
    write.flush().await?;
    Ok(())
}

async fn read_body(
    read: &mut (dyn AsyncRead + Send + Unpin),
    length: [u8; 2],
) -> Result<Vec<u8>, HandshakeError> {
    let bytes = usize::from(u16::from_be_bytes(length));
    if bytes > MESSAGE_BYTES_MAX {
        return Err(HandshakeError::Malformed);
    }
    let mut message = vec![0; bytes];
    read_exact(read, &mut message).await?;
    Ok(message)
}

/// Like tokio's, but an early end is its own error: a peer that hangs up says something by it.
async fn read_exact(
    read: &mut (dyn AsyncRead + Send + Unpin),
    buffer: &mut [u8],
) -> Result<(), HandshakeError> {
    match read.read_exact(buffer).await {
        Ok(_) => Ok(()),
        Err(error)
            if matches!(
                error.kind(),
                std::io::ErrorKind::UnexpectedEof | std::io::ErrorKind::ConnectionReset
            ) =>
        {
            Err(HandshakeError::Closed)
        }
        Err(error) => Err(HandshakeError::Io(error)),
    }
}
