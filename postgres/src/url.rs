//! Reads a connection URL, and decides whether it needs TLS.
//!
//! tokio-postgres knows neither `verify-full` nor `sslrootcert`, and falls back to plain text by default. So both options are read here.

use std::net::IpAddr;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

use crate::error::{Error, describe};

/// The settings of a connection. Those of TLS are absent for a plain one.
pub(crate) fn parse(url: &str) -> Result<(Config, Option<ClientConfig>), Error> {
    let (rest, TlsOptions { mode, roots }) = take_tls_options(url)?;
    let mut config: Config = rest.parse().map_err(|error| invalid(describe(&error)))?;
    if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
        return Err(invalid("it has no host: for a Unix socket, add `?host=/var/run/postgresql`"));
    }
    let needs_tls = match mode.as_deref() {
        None => roots.is_some() || !is_local(&config),
        Some("disable") => false,
        Some("require" | "verify-ca" | "verify-full") => true,
        Some(_) => {
            return Err(invalid(
                "`sslmode` must be `verify-full`, `verify-ca`, `require` or `disable`: TLS never falls back to plain text",
            ));
        }
    };
    config.ssl_mode(if needs_tls { SslMode::Require } else { SslMode::Disable });
    let tls = needs_tls.then(|| verified_tls(roots.as_deref())).transpose()?;
    Ok((config, tls))
}

#[derive(Default)]
struct TlsOptions {
    mode: Option<String>,
    roots: Option<String>,
}

/// Returns the URL without those options too.
fn take_tls_options(url: &str) -> Result<(String, TlsOptions), Error> {
    if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
        return Err(invalid("it must begin with `postgres://` or `postgresql://`"));
    }
    // A part of the password would otherwise be taken for the host or an option, and appear in errors.
    if url.matches('@').count() > 1 {
        return Err(invalid("it has more than one `@`: write `%40` in a name or a password"));
    }
    let (credentials, location) = url.split_at(url.find('@').unwrap_or(0));
    let (location, query) = location.split_once('?').unwrap_or((location, ""));
    let mut tls = TlsOptions::default();
    let mut others = Vec::new();
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
        match &*percent_decode_str(name).decode_utf8_lossy() {
            "sslmode" => tls.mode = Some(value),
            "sslrootcert" => tls.roots = Some(value),
            _ => others.push(option),
        }
    }
    Ok((format!("{credentials}{location}?{}", others.join("&")), tls))
}

/// Whether no connection leaves this machine.
fn is_local(config: &Config) -> bool {
    let is_local_host = |host: &Host| match host {
        Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()),
        #[cfg(unix)]
        Host::Unix(_) => true,
    };
    config.get_hosts().iter().all(is_local_host) && config.get_hostaddrs().iter().all(IpAddr::is_loopback)
}

#[expect(deprecated, reason = "as for the mesh: a post-quantum key exchange would need another C library")]
fn verified_tls(roots_file: Option<&str>) -> Result<ClientConfig, Error> {
    let unusable = |reason| Error::Certificates { reason };
    let (certificates, origin) = match roots_file {
        None | Some("system") => (rustls_native_certs::load_native_certs().certs, "the system"),
        Some(path) => {
            let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            (read.map_err(|error| unusable(format!("{path}: {error}")))?, path)
        }
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(unusable(format!("{origin} has no certificate: name a PEM file with `sslrootcert`")));
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().expect("ring supports the default versions");
    let mut tls = builder.with_root_certificates(roots).with_no_client_auth();
    // A server requires it with `sslnegotiation=direct`.
    tls.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(tls)
}

fn invalid(reason: impl Into<String>) -> Error {
    Error::Url { reason: reason.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_reached_without_tls_by_default() {
        let is_local = |url: &str| is_local(&url.parse().unwrap());
        for url in ["postgres://localhost/a", "postgres://[::1]/a", "postgres:///a?host=/run/postgresql"] {
            assert!(is_local(url), "{url}");
            assert!(parse(url).unwrap().1.is_none(), "{url}");
        }
        for url in [
            "postgres://db.example/a",
            "postgres://localhost,192.0.2.1/a",
            "postgres://localhost/a?hostaddr=192.0.2.1",
        ] {
            // A system without root certificates fails instead.
            assert!(!matches!(parse(url), Ok((_, None)) | Err(Error::Url { .. })), "{url}");
        }
    }

    #[test]
    fn a_password_may_have_a_question_mark() {
        let (config, _) = parse("postgres://u:a?sslmode=b@db.example/shop?sslmode=disable&port=7").unwrap();
        assert_eq!(config.get_password(), Some(&b"a?sslmode=b"[..]));
        assert_eq!(config.get_dbname(), Some("shop"));
    }
}
