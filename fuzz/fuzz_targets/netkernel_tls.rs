#![no_main]

#[expect(dead_code, reason = "this program uses a part of it")]
#[path = "../../crates/netkernel/tests/common/certificates.rs"]
mod certificates;

use std::sync::LazyLock;

use netkernel::{Cookie, KeyRing, Tls};

/// It outlives its files, and goes on with what it has read.
static TLS: LazyLock<Tls> = LazyLock::new(|| {
    let folder = certificates::Authority::new().folder(&["fuzz"]);
    Tls::client(&folder, &KeyRing::new(Cookie::generate().unwrap())).unwrap()
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| netkernel::fuzzing::handshake_by(&*TLS, data));
