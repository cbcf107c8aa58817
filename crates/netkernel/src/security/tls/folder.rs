//! The certificates that an end has on disk.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use netcore::{NodeId, Role};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig,
    SignatureScheme,
};
use thiserror::Error;

use super::pem;
use crate::security::secret_file::{self, FileError};

/// The reason why certificates could not be loaded.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The node's id is not a valid name for a certificate.
    #[error(
        "`{id}` cannot be a name in a certificate: with TLS, a node id must be a host name, such as `ash` or `ash.example`, or an IP address"
    )]
    Id {
        /// The id.
        id: NodeId,
    },
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Other users can read the private key, or its group can and root does not own it.
    #[error("the private key {} can be read by others (mode {mode:04o}); run: chmod 600 {0}, or mount it with mode 0440", path.display())]
    Shared {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A file has invalid contents, or peers would reject it.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// A folder with certificates.
pub(super) struct Folder {
    path: PathBuf,
    /// Of a node, its id and how a certificate has it.
    node: Option<(NodeId, ServerName<'static>)>,
}

/// When the files were changed last, and how long they are.
pub(super) type Stamp = [Option<(SystemTime, u64)>; 3];

/// The TLS configuration for dialing and for accepting.
#[derive(Clone)]
pub(super) struct Ends {
    pub(super) dialer: Arc<ClientConfig>,
    pub(super) acceptor: Arc<ServerConfig>,
    /// When peers begin to refuse this end's certificate.
    pub(super) expires: UnixTime,
}

impl Folder {
    pub(super) fn of_node(path: &Path, id: &NodeId) -> Result<Self, TlsError> {
        let name = ServerName::try_from(id.as_str()).map_err(|_| TlsError::Id { id: id.clone() })?.to_owned();
        Ok(Self { path: storage::absolute(path), node: Some((id.clone(), name)) })
    }

    pub(super) fn of_client(path: &Path) -> Self {
        Self { path: storage::absolute(path), node: None }
    }

    pub(super) fn stamp(&self) -> Stamp {
        [CHAIN, KEY, AUTHORITY].map(|file| {
            let metadata = fs::metadata(self.path.join(file)).ok()?;
            Some((metadata.modified().ok()?, metadata.len()))
        })
    }

    /// Reads the files, and verifies that a peer with the same CA would accept them.
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, as Noise has none; another library is another C compiler's work"
    )]
    pub(super) fn read(&self) -> Result<Ends, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let mut roots = RootCertStore::empty();
        for authority in self.certificates(AUTHORITY)? {
            roots.add(authority).map_err(|error| self.unusable(AUTHORITY, fault(error)))?;
        }
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        // Do not reveal the CA's name to connecting peers.
        let clients = clients.clear_root_hint_subjects().build();
        let clients = clients.map_err(|error| self.unusable(AUTHORITY, error.to_string()))?;
        let servers = Arc::new(AnyNode { roots, algorithms: provider.signature_verification_algorithms });
        let (chain, key) = (self.certificates(CHAIN)?, self.key()?);
        self.check(&chain, &*clients, &servers).map_err(|error| self.unusable(CHAIN, fault(error)))?;
        let expires = expires(&chain, &*clients);
        let wrong_key = |error| match error {
            Error::InconsistentKeys(_) => self.unusable(KEY, format!("it is not the private key of {CHAIN}")),
            _ => self.unusable(
                KEY,
                "it is not a P-256, P-384 or Ed25519 key, or an RSA key of 2,048 bits or more".to_owned(),
            ),
        };

        let acceptor = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let acceptor =
            acceptor.with_protocol_versions(&[&TLS13]).expect("the provider has suites of TLS 1.3");
        let acceptor = acceptor.with_client_cert_verifier(clients);
        let mut acceptor = acceptor.with_single_cert(chain.clone(), key.clone_key()).map_err(wrong_key)?;
        let dialer = ClientConfig::builder_with_provider(provider);
        let dialer = dialer.with_protocol_versions(&[&TLS13]).expect("the provider has suites of TLS 1.3");
        let dialer = dialer.dangerous().with_custom_certificate_verifier(servers);
        let mut dialer = dialer.with_client_auth_cert(chain, key).map_err(wrong_key)?;
        // Each connection shows its certificates anew.
        (acceptor.send_tls13_tickets, dialer.resumption) = (0, Resumption::disabled());
        // The server name would be visible in transit.
        dialer.enable_sni = false;
        Ok(Ends { dialer: Arc::new(dialer), acceptor: Arc::new(acceptor), expires })
    }

    /// Looks at this end's own certificate as its peers will.
    fn check(
        &self,
        chain: &[CertificateDer<'static>],
        clients: &dyn ClientCertVerifier,
        servers: &AnyNode,
    ) -> Result<(), Error> {
        let (own, between) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        clients.verify_client_cert(own, between, UnixTime::now())?;
        let Some((id, name)) = &self.node else { return Ok(()) };
        servers.verify(own, between, UnixTime::now())?;
        verify_server_name(&ParsedCertificate::try_from(own)?, name).map_err(|_| {
            Error::General(format!(
                "it does not name this node: `{id}` must be among its subject alternative names"
            ))
        })
    }

    fn certificates(&self, file: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let path = self.path.join(file);
        let bytes = match fs::metadata(&path) {
            // Opening a pipe would block until it has a writer.
            Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => Err(io::Error::other("it is too long")),
            Ok(_) => fs::read(&path),
            Err(error) => Err(error),
        };
        let bytes = bytes.map_err(|source| TlsError::Unreadable { path, source })?;
        pem::certificates(&bytes).map_err(|reason| self.unusable(file, reason))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let path = self.path.join(KEY);
        let text = match secret_file::read(&path) {
            Ok(text) => text,
            Err(FileError::Unreadable(source)) => return Err(TlsError::Unreadable { path, source }),
            Err(FileError::NotAFile) => return Err(self.unusable(KEY, "it is not a regular file".to_owned())),
            Err(FileError::Shared(mode)) => return Err(TlsError::Shared { path, mode }),
        };
        pem::key(&text).map_err(|reason| self.unusable(KEY, reason))
    }

    fn unusable(&self, file: &str, reason: String) -> TlsError {
        TlsError::Unusable { path: self.path.join(file), reason }
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(formatter)
    }
}

/// Accepts any certificate from the CA, because the peer's id is known only from its WELCOME.
#[derive(Debug)]
struct AnyNode {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyNode {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, between, now, algorithms)
    }
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not offered".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether a certificate lets an end have this id and role.
///
/// It names a node, as it would a server. A client may have an id that no certificate can name: so it can never have that of a node.
pub(super) fn certifies(certificate: &CertificateDer<'_>, id: &NodeId, role: Role) -> bool {
    let Ok(name) = ServerName::try_from(id.as_str()) else { return role != Role::Node };
    let certificate = ParsedCertificate::try_from(certificate);
    certificate.is_ok_and(|certificate| verify_server_name(&certificate, &name).is_ok())
}

/// The earliest moment at which one of these expires. The verifier says that of one at a time, if it is asked about a later moment.
fn expires(chain: &[CertificateDer<'static>], clients: &dyn ClientCertVerifier) -> UnixTime {
    let mut end = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    for _certificate in chain {
        match clients.verify_client_cert(&chain[0], &chain[1..], end) {
            Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                end = not_after;
            }
            _ => break,
        }
    }
    end
}

/// What is wrong with a certificate.
pub(super) fn fault_of(error: &CertificateError) -> String {
    use CertificateError as E;
    let fault = match error {
        E::Expired | E::ExpiredContext { .. } => "it has expired",
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "it is not valid yet, according to this machine's clock"
        }
        // The second where an authority of that name has another key.
        E::UnknownIssuer | E::BadSignature => "it is not signed by an authority in ca.crt",
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "its extended key usage must allow both servers and clients"
        }
        E::UnsupportedSignatureAlgorithmContext { .. } => {
            "its signature algorithm is not supported, for example SHA-1 or P-521"
        }
        // The inner type is not from rustls, so only its name identifies it.
        E::Other(other) => match &*other.to_string() {
            "CaUsedAsEndEntity" => "it is a CA certificate: issue it with basicConstraints=CA:FALSE",
            "UnsupportedCertVersion" => "it is an X.509 version 1 certificate: issue it with extensions",
            other => return other.to_owned(),
        },
        error => return error.to_string(),
    };
    fault.to_owned()
}

fn fault(error: Error) -> String {
    match error {
        Error::InvalidCertificate(error) => fault_of(&error),
        Error::General(reason) => reason,
        error => error.to_string(),
    }
}

const CHAIN: &str = "tls.crt";
const KEY: &str = "tls.key";
const AUTHORITY: &str = "ca.crt";
/// More than a system's bundle of all public authorities has.
const FILE_BYTES_MAX: u64 = 4 << 20;
