//! TLS 1.3 instead of Noise. A certificate proves the node's identity, and the cookie still proves that it belongs to the
//! cluster.
//!
//! ```text
//! dialer                                       acceptor
//!   preamble, ClientHello            ──────▶
//!                                    ◀──────     preamble, ServerHello … Finished
//!   … Finished, proofs, {hello}      ──────▶     certificate of another authority, or no cookie in common: fails here
//!                                    ◀──────     proofs, {welcome}; or an empty message: refused
//!   record 0: FINISH                 ──────▶     no TLS from here on
//! ```
//!
//! TLS only derives the keys. The session uses the same records as with Noise, under exported keys (RFC 8446, section 7.5), as
//! in QUIC and SRTP. There is thus only one record format to audit and optimise.
//!
//! TLS proves no cookie. Each end sends a proof for each of its own, which the exported keys bind to this connection ([`SessionKeys`]).

mod folder;
mod pem;

use std::fmt;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use netcore::{BoxFuture, HandshakeError, NodeId};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, ClientConnection, Connection as TlsConnection, Error, ServerConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

use self::folder::{Ends, Folder, Stamp, certifies, fault_of};
use super::session_keys::Keys;
use super::{
    Channel, KeyRing, MESSAGE_BYTES_MAX, Security, SessionKeys, preamble, read_exact, read_preamble, record,
    say_who_refuses,
};
use crate::log::LogLimit;
use crate::transport::Connection;

pub use self::folder::TlsError;

/// Mutual TLS 1.3, in addition to the cluster's cookie. All nodes of a cluster use it, or none.
///
/// The certificates are in a folder, under the names that Kubernetes and cert-manager give them:
///
/// | file | |
/// |---|---|
/// | `tls.crt` | this end's certificate, followed by any intermediates |
/// | `tls.key` | its private key, readable only by its owner |
/// | `ca.crt` | one or more trusted CA certificates |
///
/// A node's certificate names the node's id, as a server's certificate names its host: `DNS:ash` must be among its subject
/// alternative names. With TLS, an id is therefore a host name or an IP address. A client may use any certificate of the authority,
/// and an id that is neither.
///
/// The files are reloaded once a minute, and at a handshake if they have changed. Invalid files are logged, and the old ones
/// stay in use. The log warns daily in the last week before a certificate in `tls.crt` expires. Certificates are checked only
/// in the handshake, so neither a reload nor expiry ends existing sessions.
///
/// ```no_run
/// use netkernel::{Config, Cookie, KeyRing, NodeId, Tls};
///
/// let (id, keys) = (NodeId::new("ash")?, KeyRing::new(Cookie::read_file("cookie")?));
/// let tls = Tls::node("/etc/clusterluck/tls", &id, &keys)?;
/// let config = Config::builder(id, tls).listen("10.0.0.11:7022".parse()?).build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Tls {
    keys: Arc<Keys>,
    folder: Folder,
    loaded: Mutex<Loaded>,
    /// Warnings that the certificate expires soon.
    warnings: LogLimit,
}

impl Tls {
    /// Creates TLS for the node with this id, from the certificates in a folder.
    ///
    /// # Errors
    ///
    /// Returns [`TlsError`], also if peers would reject the certificate, for example because it has expired or does not name
    /// the node.
    pub fn node(folder: impl AsRef<Path>, id: &NodeId, keys: &KeyRing) -> Result<Self, TlsError> {
        Self::new(Folder::of_node(folder.as_ref(), id)?, keys)
    }

    /// Creates TLS for a client or operator ([`Role::Client`](crate::Role::Client), [`Role::Control`](crate::Role::Control)).
    /// Its certificate need not name its id if that is not a host name, such as `client:7`.
    ///
    /// # Errors
    ///
    /// [`TlsError`], also if no node would accept the certificate.
    pub fn client(folder: impl AsRef<Path>, keys: &KeyRing) -> Result<Self, TlsError> {
        Self::new(Folder::of_client(folder.as_ref()), keys)
    }

    fn new(folder: Folder, keys: &KeyRing) -> Result<Self, TlsError> {
        let loaded = Mutex::new(Loaded { stamp: folder.stamp(), ends: folder.read()?, is_stale: false });
        Ok(Self { keys: Arc::new(Keys::new(keys)), folder, loaded, warnings: LogLimit::every(DAY) })
    }

    /// The current certificates on disk. Checking for changes takes microseconds, so it needs no blocking thread.
    fn ends(&self) -> Ends {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.stamp != self.folder.stamp() {
            loaded.read_again(&self.folder);
        }
        loaded.ends.clone()
    }
}

/// The certificates in use.
struct Loaded {
    /// Of the files that were read last, whether they worked or not.
    stamp: Stamp,
    ends: Ends,
    /// Those files did not work.
    is_stale: bool,
}

impl Loaded {
    fn read_again(&mut self, folder: &Folder) {
        let stamp = folder.stamp();
        match folder.read() {
            Ok(ends) => {
                if self.is_stale || self.stamp != stamp {
                    tracing::info!(folder = folder.to_string(), "reloaded the changed certificates");
                }
                *self = Self { stamp, ends, is_stale: false };
            }
            Err(error) => {
                tracing::warn!(
                    error = error.to_string(),
                    "the certificates on disk are unusable; the previous ones stay in use"
                );
                (self.stamp, self.is_stale) = (stamp, true);
            }
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tls").field("folder", &self.folder.to_string()).finish_non_exhaustive()
    }
}

impl Security for Tls {
    fn client(
        &self,
        connection: Connection,
        hello: Vec<u8>,
    ) -> BoxFuture<'_, Result<(Channel, Vec<u8>), HandshakeError>> {
        Box::pin(async move {
            // The peer's identity is checked against its WELCOME, because a seed's id is not known in advance.
            let anybody = ServerName::try_from("node").expect("a word is a host name");
            let tls = ClientConnection::new(self.ends().dialer, anybody).map_err(fault)?;
            let mut handshake = Handshake::new(tls.into(), connection);
            let client_hello = handshake.take_output()?;
            handshake.output = [&preamble(MODE, client_hello.len())?[..], &client_hello].concat();
            handshake.flush().await?;
            let (_, first) = read_preamble(&mut handshake.connection.read, MODE).await?;
            handshake.feed(&first).await?;
            handshake.complete().await?;
            let secrets = handshake.secrets()?;
            let keys = SessionKeys::new(Arc::clone(&self.keys), secrets[2], true);
            handshake.send(&keys, &hello).await?;
            let welcome = handshake.receive(&keys).await?;
            Ok((handshake.channel(&secrets, keys)?, welcome))
        })
    }

    fn server<'a>(
        &'a self,
        mut connection: Connection,
        welcome: Vec<u8>,
        authentic: &'a (dyn Fn() + Send + Sync),
    ) -> BoxFuture<'a, Result<(Channel, Vec<u8>), HandshakeError>> {
        Box::pin(async move {
            let client_hello = match read_preamble(&mut connection.read, MODE).await {
                Ok((_, message)) => message,
                Err(error) => {
                    say_who_refuses(&mut connection, MODE, &error).await;
                    return Err(error);
                }
            };
            let tls = ServerConnection::new(self.ends().acceptor).map_err(fault)?;
            let mut handshake = Handshake::new(tls.into(), connection);
            handshake.output = preamble(MODE, 0)?.to_vec();
            handshake.feed(&client_hello).await?;
            handshake.complete().await?;
            let secrets = handshake.secrets()?;
            let keys = SessionKeys::new(Arc::clone(&self.keys), secrets[2], false);
            let hello = match handshake.receive(&keys).await {
                Err(HandshakeError::Authentication) => {
                    handshake.refuse().await?;
                    return Err(HandshakeError::Authentication);
                }
                received => received?,
            };
            authentic();
            handshake.send(&keys, &welcome).await?;
            Ok((handshake.channel(&secrets, keys)?, hello))
        })
    }

    fn set_keys(&self, keys: &KeyRing) -> bool {
        self.keys.replace(keys);
        true
    }

    /// The dialer proves nothing before it has the acceptor's answer.
    fn round_trips(&self) -> u32 {
        1
    }

    fn refresh(&self) {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        // Retry even if the stamp is unchanged: the key's mode may have been fixed, or the certificate may have become valid.
        loaded.read_again(&self.folder);
        // Sessions may last for months, so an expired certificate would go unnoticed until a reconnection.
        let left = loaded.ends.expires.as_secs().saturating_sub(UnixTime::now().as_secs());
        if left < 7 * DAY.as_secs() && self.warnings.event().is_some() {
            let hours = left / 3_600;
            tracing::warn!(
                folder = self.folder.to_string(),
                hours,
                "the certificate expires soon, and new sessions will then fail: renew it"
            );
        }
    }
}

/// A connection while TLS is spoken on it.
struct Handshake {
    tls: TlsConnection,
    connection: Connection,
    /// Bytes to send before the next TLS output.
    output: Vec<u8>,
}

impl Handshake {
    fn new(tls: TlsConnection, connection: Connection) -> Self {
        Self { tls, connection, output: Vec::new() }
    }

    /// Takes the pending TLS output.
    fn take_output(&mut self) -> io::Result<Vec<u8>> {
        let mut output = std::mem::take(&mut self.output);
        while self.tls.wants_write() {
            self.tls.write_tls(&mut output)?;
        }
        Ok(output)
    }

    async fn flush(&mut self) -> io::Result<()> {
        let output = self.take_output()?;
        self.connection.write.write_all(&output).await?;
        self.connection.write.flush().await
    }

    /// Runs the handshake until both ends have each other's certificate. The dialer's last flight waits for its first message.
    async fn complete(&mut self) -> Result<(), HandshakeError> {
        while self.tls.is_handshaking() {
            self.flush().await?;
            self.next_record().await?;
        }
        Ok(())
    }

    /// Reads one record of TLS and not a byte more: after the last one, ours follow.
    async fn next_record(&mut self) -> Result<(), HandshakeError> {
        let mut record = vec![0; TLS_HEADER_BYTES];
        read_exact(&mut self.connection.read, &mut record).await?;
        let bytes = usize::from(u16::from_be_bytes([record[3], record[4]]));
        if bytes > TLS_RECORD_BYTES_MAX {
            return Err(HandshakeError::Malformed);
        }
        record.resize(TLS_HEADER_BYTES + bytes, 0);
        read_exact(&mut self.connection.read, &mut record[TLS_HEADER_BYTES..]).await?;
        self.feed(&record).await
    }

    /// Feeds received bytes to TLS.
    async fn feed(&mut self, mut records: &[u8]) -> Result<(), HandshakeError> {
        while !records.is_empty() {
            if self.tls.read_tls(&mut records)? == 0 {
                return Err(HandshakeError::Closed);
            }
            if let Err(error) = self.tls.process_new_packets() {
                if !matches!(error, Error::AlertReceived(_)) {
                    self.alert().await;
                }
                return Err(fault(error));
            }
        }
        Ok(())
    }

    /// Sends a TLS alert, and waits for the other end to close. Closing first with unread bytes would reset the connection and
    /// lose the alert.
    async fn alert(&mut self) {
        // The peer may already have disconnected.
        if self.flush().await.is_ok() && self.connection.write.shutdown().await.is_ok() {
            let rest = &mut (&mut self.connection.read).take(UNREAD_BYTES_MAX);
            let _gone = tokio::io::copy(rest, &mut tokio::io::sink()).await;
        }
    }

    /// The exported secrets: one per direction, the dialer's first, and the channel binding for proofs.
    fn secrets(&self) -> Result<Zeroizing<[[u8; 32]; 3]>, HandshakeError> {
        let mut secrets = Zeroizing::new([[0; 32]; 3]);
        self.tls.export_keying_material(secrets.as_flattened_mut(), EXPORTER, None).map_err(fault)?;
        Ok(secrets)
    }

    /// Sends this end's message, with a proof for each of its cookies.
    async fn send(&mut self, keys: &SessionKeys, message: &[u8]) -> Result<(), HandshakeError> {
        let proofs = keys.proofs();
        let count = u8::try_from(proofs.len() / PROOF_BYTES).expect("a node holds four keys at most");
        self.send_whole(&[&[count][..], &proofs, message].concat()).await
    }

    /// Tells the dialer that no cookie is common to both.
    async fn refuse(&mut self) -> Result<(), HandshakeError> {
        self.send_whole(&[]).await
    }

    async fn send_whole(&mut self, message: &[u8]) -> Result<(), HandshakeError> {
        let length = u16::try_from(message.len()).map_err(|_| HandshakeError::Malformed)?;
        self.tls.writer().write_all(&[&length.to_be_bytes()[..], message].concat())?;
        Ok(self.flush().await?)
    }

    /// Receives the other end's message, once its proofs have shown that it holds a cookie of this end's.
    async fn receive(&mut self, keys: &SessionKeys) -> Result<Vec<u8>, HandshakeError> {
        let mut length = [0; 2];
        self.read_exact(&mut length).await?;
        let bytes = usize::from(u16::from_be_bytes(length));
        if bytes > MESSAGE_BYTES_MAX {
            return Err(HandshakeError::Malformed);
        }
        let mut message = vec![0; bytes];
        self.read_exact(&mut message).await?;
        after_proofs(keys, &message).map(<[u8]>::to_vec)
    }

    /// Reads plaintext from TLS.
    async fn read_exact(&mut self, mut buffer: &mut [u8]) -> Result<(), HandshakeError> {
        while !buffer.is_empty() {
            match self.tls.reader().read(buffer) {
                Ok(0) => return Err(HandshakeError::Closed),
                Ok(bytes) => buffer = &mut buffer[bytes..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.next_record().await?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Ends TLS, and goes on with our own records.
    fn channel(self, secrets: &[[u8; 32]; 3], keys: SessionKeys) -> Result<Channel, HandshakeError> {
        let certificate = self.tls.peer_certificates().and_then(<[_]>::first).cloned();
        let certificate = certificate.ok_or(HandshakeError::Malformed)?.into_owned();
        let mut channel = record::channel(self.connection, (&secrets[0], &secrets[1]), keys);
        channel.certifies = Some(Box::new(move |id, role| certifies(&certificate, id, role)));
        Ok(channel)
    }
}

/// The rest of the peer's message, if its proofs match one of this end's cookies.
pub(crate) fn after_proofs<'a>(keys: &SessionKeys, message: &'a [u8]) -> Result<&'a [u8], HandshakeError> {
    let (count, rest) = message.split_first().ok_or(HandshakeError::Authentication)?;
    let proofs_bytes = usize::from(*count) * PROOF_BYTES;
    let (proofs, rest) = rest.split_at_checked(proofs_bytes).ok_or(HandshakeError::Malformed)?;
    keys.came(proofs);
    if keys.common().is_empty() { Err(HandshakeError::Authentication) } else { Ok(rest) }
}

/// Describes a TLS error for the local operator.
fn fault(error: Error) -> HandshakeError {
    let reason = match error {
        Error::InvalidCertificate(error) => {
            format!("the peer's certificate was rejected: {}", fault_of(&error))
        }
        Error::NoCertificatesPresented => "the peer sent no certificate".to_owned(),
        Error::AlertReceived(alert) => match refusal(alert) {
            Some(fault) => format!("the peer rejected this node's certificate: {fault}"),
            None => format!("the peer sent the alert {alert:?}"),
        },
        error => error.to_string(),
    };
    HandshakeError::Tls { reason }
}

/// The peer's reason for rejecting this end's certificate, if the alert gives one.
fn refusal(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::CertificateExpired => Some("it has expired, or is not valid yet"),
        // The second where an authority of that name has another key.
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            Some("it is signed by an unknown authority")
        }
        AlertDescription::UnsupportedCertificate => Some("it does not allow both servers and clients"),
        AlertDescription::CertificateRevoked => Some("it was revoked"),
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => {
            Some("the peer cannot use it")
        }
        _ => None,
    }
}

const MODE: u8 = 2;
const DAY: Duration = Duration::from_secs(86_400);
/// Labels for private use begin so (RFC 5705, section 4).
const EXPORTER: &[u8] = b"EXPERIMENTAL clusterluck netkernel v1";
const PROOF_BYTES: usize = 32;
const TLS_HEADER_BYTES: usize = 5;
/// RFC 8446, section 5.2.
const TLS_RECORD_BYTES_MAX: usize = (1 << 14) + 256;
/// More than a handshake has left when it fails.
const UNREAD_BYTES_MAX: u64 = 128 * 1_024;
