//! Authorisation: pure checks of a request's head.
//!
//! The page can call every gen_server, and any site can make a browser send requests. A request must therefore have the
//! token, name this machine as its host, and have this page as its origin if it has any.
//!
//! The token is not a cookie: browsers would send that to every other server of this machine, whatever its port.

use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use hyper::http::uri::Authority;

/// Knows the token of one run.
pub(super) struct Guard {
    token: String,
}

type Checked = Result<(), &'static str>;

impl Guard {
    pub(super) fn new(token: String) -> Self {
        Self { token }
    }

    /// The reason for rejecting a request, if any.
    pub(super) fn check(&self, headers: &HeaderMap) -> Checked {
        let bearer = only(headers, AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        self.check_token(headers, bearer.unwrap_or_default().as_bytes())
    }

    /// Like `check`, for a request whose token is not in a header.
    pub(super) fn check_token(&self, headers: &HeaderMap, token: &[u8]) -> Checked {
        self.check_origin(headers)?;
        if is_same(token, self.token.as_bytes()) {
            return Ok(());
        }
        Err("the token is missing or wrong: open the address that `clusterluck ui` has printed")
    }

    /// Like `check`, for a request that needs no token.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Checked {
        let host = only(headers, HOST).unwrap_or_default();
        // A foreign name that resolves to this machine would make this page part of a foreign site.
        if !is_loopback(host) {
            return Err("this page is served only locally: open it at 127.0.0.1 or localhost");
        }
        if headers.contains_key(ORIGIN) && only(headers, ORIGIN) != Some(&format!("http://{host}")) {
            return Err("cross-site requests are rejected");
        }
        Ok(())
    }
}

/// The value of a header that occurs exactly once.
fn only(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let mut values = headers.get_all(name).iter();
    values.next().filter(|_| values.next().is_none())?.to_str().ok()
}

fn is_loopback(host: &str) -> bool {
    let authority: Option<Authority> = host.parse().ok();
    authority
        .is_some_and(|at| !host.contains('@') && ["127.0.0.1", "localhost", "[::1]"].contains(&at.host()))
}

/// Compares two strings in constant time.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use hyper::header::COOKIE;

    use super::*;

    fn check(headers: &[(HeaderName, &str)]) -> bool {
        let headers =
            headers.iter().map(|(name, value)| (name.clone(), value.parse().expect("it is a value")));
        Guard::new("secret".to_owned()).check(&headers.collect()).is_ok()
    }

    const TOKEN: (HeaderName, &str) = (AUTHORIZATION, "Bearer secret");

    #[test]
    fn the_token_comes_in_a_header_that_no_browser_sends_by_itself() {
        let local = (HOST, "127.0.0.1:80");
        assert!(check(&[local.clone(), TOKEN]));
        assert!(!check(from_ref(&local)) && !check(&[local.clone(), (COOKIE, "token=secret")]));
        for wrong in ["", "secret", "Bearer ", "Bearer secre", "Bearer secrets", "Bearer Secret"] {
            assert!(!check(&[local.clone(), (AUTHORIZATION, wrong)]), "{wrong:?}");
        }
    }

    #[test]
    fn only_this_machine_and_this_page_are_answered() {
        for host in ["localhost:80", "[::1]:80", "127.0.0.1"] {
            assert!(check(&[(HOST, host), TOKEN]), "{host}");
        }
        for host in [
            "example.org:80",
            "127.0.0.1.example.org",
            "localhost@example.org",
            "127.0.0.1@x",
            "",
            "10.0.0.1",
        ] {
            assert!(!check(&[(HOST, host), TOKEN]), "{host}");
        }
        assert!(!check(&[TOKEN]));
        assert!(!check(&[(HOST, "127.0.0.1"), (HOST, "example.org"), TOKEN]));
        let from = |origin| check(&[(HOST, "127.0.0.1:80"), (ORIGIN, origin), TOKEN]);
        assert!(from("http://127.0.0.1:80"));
        for origin in ["http://127.0.0.1:81", "http://example.org", "https://127.0.0.1:80", "null", ""] {
            assert!(!from(origin), "{origin}");
        }
    }
}
