//! Certificates for tests, in folders as `Tls` reads them.

use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::CertificateDer;
use tempfile::TempDir;

/// Whoever signs certificates. All have one name, as those of an authority that was made anew.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "authority of the tests");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// An authority that this one vouches for, as `change` has it.
    pub(crate) fn intermediate(&self, change: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "intermediate of the tests");
        change(&mut params);
        Self(CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn der(&self) -> CertificateDer<'static> {
        self.0.der().clone()
    }

    /// A certificate for these names, as `change` has it, and its key.
    pub(crate) fn sign(
        &self,
        names: &[&str],
        change: impl FnOnce(&mut CertificateParams),
    ) -> (rcgen::Certificate, KeyPair) {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let (mut params, key) = (CertificateParams::new(names).unwrap(), KeyPair::generate().unwrap());
        change(&mut params);
        (params.signed_by(&key, &self.0).unwrap(), key)
    }

    /// A folder with a certificate for these names.
    pub(crate) fn folder(&self, names: &[&str]) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        self.write(folder.path(), names, |_| {});
        folder
    }

    /// Puts a new certificate into a folder.
    pub(crate) fn write(&self, folder: &Path, names: &[&str], change: impl FnOnce(&mut CertificateParams)) {
        let (certificate, key) = self.sign(names, change);
        write(folder, "tls.crt", &certificate.pem());
        write(folder, "tls.key", &key.serialize_pem());
        write(folder, "ca.crt", &self.pem());
    }
}

/// Writes a file that only its owner can read, and sees to it that its time differs from that of all before: tests are faster than the
/// clocks of file systems.
pub(crate) fn write(folder: &Path, file: &str, text: &str) {
    static WRITTEN: AtomicU64 = AtomicU64::new(0);
    let path = folder.join(file);
    drop(fs::remove_file(&path));
    fs::write(&path, text).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    let seconds = Duration::from_secs(1_000_000_000 + WRITTEN.fetch_add(1, Ordering::Relaxed));
    file.set_modified(SystemTime::UNIX_EPOCH + seconds).unwrap();
    #[cfg(unix)]
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
}
