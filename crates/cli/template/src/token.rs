//! Who may use the HTTP routes: each caller that sends the secret in `API_TOKEN`.
//!
//! To give tenants or roles their own rights, see "Authorize" in the guide's page on HTTP.

use std::net::SocketAddr;

use anyhow::ensure;
use clusterluck::http::Access;
use clusterluck::http::axum::http::HeaderMap;
use subtle::ConstantTimeEq;

/// It is `None` only during development.
pub struct Token(Option<String>);

impl Token {
    /// Only a debug build on a loopback address runs without a secret.
    pub fn new(secret: Option<String>, address: SocketAddr) -> anyhow::Result<Self> {
        let is_development = cfg!(debug_assertions) && address.ip().is_loopback();
        let is_valid = match &secret {
            Some(secret) => secret.len() >= 16 && secret.bytes().all(|c| c.is_ascii_graphic()),
            None => is_development,
        };
        ensure!(
            is_valid,
            "set API_TOKEN to a secret of at least 16 ASCII characters without spaces, \
             such as the output of `openssl rand -hex 32`"
        );
        Ok(Self(secret))
    }

    /// Expects `Authorization: Bearer <secret>`.
    pub fn check(&self, headers: &HeaderMap) -> Access {
        let Some(secret) = &self.0 else {
            return Access::Allowed;
        };
        let given = headers
            .get("authorization")
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        match given {
            // The time that `==` takes would reveal how much of a guess is right.
            Some(given) if given.ct_eq(secret.as_bytes()).into() => Access::Allowed,
            _ => Access::Unauthenticated,
        }
    }
}
