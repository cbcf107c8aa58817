//! Certificates say which node a peer is.

use std::fs;
use std::time::Duration;

use netkernel::{
    Address, Config, ConnectError, DownReason, HandshakeError, Insecure, KeyRing, MemoryNetwork, Net,
    PeerEvent, PeerState, RefusedReason, Role, Tls, TlsError, Transport,
};
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::certificates::{self, Authority};
use crate::common::{SECOND, TestNode, cookie, id, next, node, settle, start};
use crate::crossed::Far;
use crate::wire::Wire;

fn keys() -> KeyRing {
    KeyRing::new(cookie(false))
}

/// A node of this name, whatever its certificate says.
async fn node_by(network: &MemoryNetwork, name: &str, tls: Tls) -> TestNode {
    let config = Config::builder(id(name), tls).transport(network.host(name));
    start(config.listen(Address::new(name, 0).unwrap())).await
}

/// A node that has the certificate which it should have.
async fn good(network: &MemoryNetwork, name: &str, authority: &Authority) -> (TestNode, TempDir) {
    let folder = authority.folder(&[name]);
    (node_by(network, name, Tls::node(&folder, &id(name), &keys()).unwrap()).await, folder)
}

/// Why a node cannot connect to another.
async fn refusal(from: &TestNode, to: &TestNode) -> HandshakeError {
    match from.kernel.dial(&to.address(), None, 5 * SECOND).await {
        Err(ConnectError::Handshake { source, .. }) => source,
        other => panic!("{other:?}"),
    }
}

fn reason(error: HandshakeError) -> String {
    let HandshakeError::Tls { reason } = error else { panic!("{error:?}") };
    reason
}

#[tokio::test(start_paused = true)]
async fn a_peer_has_the_id_that_its_certificate_names() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _folder) = good(&network, "b", &authority).await;
    // Whoever has a certificate of the authority and the cookie, and says it is another.
    let folder = authority.folder(&["thief", "192.0.2.7", "*.thieves.example"]);
    for (name, role, is_refused) in [
        ("thief", Role::Node, false),
        ("192.0.2.7", Role::Node, false),
        ("one.thieves.example", Role::Node, false),
        ("a", Role::Node, true),
        ("192.0.2.8", Role::Node, true),
        ("*.thieves.example", Role::Node, true),
        ("client:7", Role::Node, true),
        ("client:7", Role::Client, false),
        ("client:7", Role::Control, false),
        ("a", Role::Client, true),
        ("a", Role::Control, true),
    ] {
        let tls = Tls::client(&folder, &keys()).unwrap();
        let thief = start(Config::builder(id(name), tls).role(role).transport(network.host("thief"))).await;
        let dialed = thief.kernel.dial(&b.address(), None, SECOND).await;
        settle().await;
        let is_known = b.kernel.peers().iter().any(|peer| peer.state == PeerState::Connected);
        assert_eq!((dialed.is_err(), is_known), (is_refused, !is_refused), "{name}, {role:?}: {dialed:?}");
        if let Err(ConnectError::Handshake { source, .. }) = dialed {
            let said = format!("the peer rejected this node's certificate: it does not name `{name}`");
            assert_eq!(reason(source), said);
        }
        thief.kernel.shutdown(SECOND).await;
        settle().await;
    }
    assert_eq!(b.kernel.refused(), [(RefusedReason::Tls, 6)]);

    // The other way round: a node is dialed that is not who it says.
    let thief = node_by(&network, "a", Tls::client(&folder, &keys()).unwrap()).await;
    let said = reason(refusal(&b, &thief).await);
    assert_eq!(said, "the peer's certificate does not name `a`, the id that it claims");
    settle().await;
    assert!(b.kernel.peers().is_empty() && thief.kernel.peers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn another_authority_is_refused_at_both_ends_and_both_say_so() {
    let network = MemoryNetwork::new();
    let (authority, other) = (Authority::new(), Authority::new());
    let (a, a_folder) = good(&network, "a", &authority).await;
    let (b, _b_folder) = good(&network, "b", &other).await;
    let (theirs, ours) =
        ("the peer's certificate was rejected: ", "the peer rejected this node's certificate: ");
    assert_eq!(reason(refusal(&a, &b).await), format!("{theirs}it is not signed by an authority in ca.crt"));
    settle().await;
    assert_eq!(b.kernel.refused(), [(RefusedReason::Tls, 1)]);

    // Node `a` accepts both authorities, and `b` its own alone: the acceptor refuses when the dialer believes that TLS is made.
    certificates::write(a_folder.path(), "ca.crt", &(authority.pem() + &other.pem()));
    assert_eq!(reason(refusal(&a, &b).await), format!("{ours}it is signed by an unknown authority"));
    assert!(a.kernel.peers().is_empty() && b.kernel.peers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn another_cookie_is_refused_and_told_so() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _folder) = good(&network, "b", &authority).await;
    let folder = authority.folder(&["a"]);
    let tls = Tls::node(&folder, &id("a"), &KeyRing::new(cookie(true))).unwrap();
    let a = node_by(&network, "a", tls).await;
    for (from, to) in [(&a, &b), (&b, &a)] {
        assert!(matches!(refusal(from, to).await, HandshakeError::Authentication));
    }
    settle().await;
    assert_eq!(b.kernel.refused(), [(RefusedReason::Authentication, 1)]);
    assert!(a.kernel.peers().is_empty() && b.kernel.peers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_not_made_of_nodes_with_tls_and_without() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (tls, _folder) = good(&network, "tls", &authority).await;
    let noise = node(&network, "noise").await;
    let plain = Config::builder(id("plain"), Insecure).transport(network.host("plain"));
    let plain = start(plain.listen("plain:0".parse().unwrap())).await;
    for (from, to, said) in [
        (&noise, &tls, "the peer uses TLS, this node the cookie without TLS"),
        (&tls, &noise, "the peer uses the cookie without TLS, this node TLS"),
        (&plain, &tls, "the peer uses TLS, this node no encryption"),
        (&tls, &plain, "the peer uses no encryption, this node TLS"),
    ] {
        let error = refusal(from, to).await;
        assert!(matches!(error, HandshakeError::Mode { .. }), "{error:?}");
        assert_eq!(
            error.to_string(),
            format!("{said}: all nodes of a cluster must use the same security mode")
        );
    }
    settle().await;
    assert_eq!(tls.kernel.refused(), [(RefusedReason::Version, 2)]);
}

/// What comes to a port by mistake: a browser, by HTTP and by HTTPS.
#[tokio::test(start_paused = true)]
async fn nothing_is_said_to_what_is_no_node() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _folder) = good(&network, "b", &authority).await;
    for first in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03"] {
        let mut connection = network.host("browser").connect(&b.address()).await.unwrap();
        connection.write.write_all(first).await.unwrap();
        let mut answer = Vec::new();
        let _reset = connection.read.read_to_end(&mut answer).await;
        assert!(answer.is_empty());
    }
    assert_eq!(b.kernel.refused(), [(RefusedReason::Malformed, 2)]);
}

#[tokio::test(start_paused = true)]
async fn certificates_change_while_sessions_go_on() {
    let network = MemoryNetwork::new();
    let (old, new) = (Authority::new(), Authority::new());
    let (a, a_folder) = good(&network, "a", &old).await;
    let (b, b_folder) = good(&network, "b", &old).await;
    a.connect(&b);
    a.echo(&b, "before").await.unwrap();

    // A new authority: each node accepts both, then has a certificate of the new one, and then forgets the old one.
    let (both, certified) = (old.pem() + &new.pem(), ["a", "b", "c"]);
    for folder in [&a_folder, &b_folder] {
        certificates::write(folder.path(), "ca.crt", &both);
    }
    let folder = new.folder(&certified);
    certificates::write(folder.path(), "ca.crt", &both);
    let c = node_by(&network, "c", Tls::node(&folder, &id("c"), &keys()).unwrap()).await;
    for node in [&a, &b] {
        node.kernel.dial(&c.address(), None, SECOND).await.unwrap();
    }
    new.write(a_folder.path(), &["a"], |_| {});
    let (d, _d_folder) = good(&network, "d", &new).await;
    a.kernel.dial(&d.address(), None, SECOND).await.unwrap();
    let refused = reason(refusal(&b, &d).await);
    assert_eq!(refused, "the peer rejected this node's certificate: it is signed by an unknown authority");

    a.echo(&b, "after").await.unwrap();
    let sessions = a.kernel.peers().iter().find(|peer| peer.id == b.id()).map(|peer| peer.traffic.sessions);
    assert_eq!(sessions, Some(1), "the first session goes on");
}

#[tokio::test(start_paused = true)]
async fn certificates_that_do_not_work_leave_the_old_ones_in_use() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (a, folder) = good(&network, "a", &authority).await;
    let (b, _b_folder) = good(&network, "b", &authority).await;
    let folder = folder.path();
    let connects = async || {
        let dialed = a.kernel.dial(&b.address(), None, SECOND).await;
        a.kernel.disconnect(&b.id(), true);
        settle().await;
        dialed.is_ok()
    };
    authority.write(folder, &["another"], |_| {});
    assert!(connects().await, "a certificate for another node");
    authority.write(folder, &["a"], |params| params.not_after = date_time_ymd(2020, 1, 1));
    assert!(connects().await, "one that has expired");
    fs::remove_file(folder.join("tls.key")).unwrap();
    assert!(connects().await, "no key");
    Authority::new().write(folder, &["a"], |_| {});
    assert!(!connects().await, "one that works, though not here");
    authority.write(folder, &["a"], |_| {});
    assert!(connects().await);
}

/// A node with a certificate of one authority has got one of another. Only the mode of its key is wrong, and is put right.
#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn certificates_that_did_not_work_are_tried_again_though_their_files_are_the_same() {
    use std::os::unix::fs::PermissionsExt;
    let (network, old, new) = (MemoryNetwork::new(), Authority::new(), Authority::new());
    let (a, folder) = good(&network, "a", &old).await;
    let (b, _b_folder) = good(&network, "b", &new).await;
    let set_mode =
        |mode| fs::set_permissions(folder.path().join("tls.key"), fs::Permissions::from_mode(mode));
    new.write(folder.path(), &["a"], |_| {});
    set_mode(0o644).unwrap();
    assert!(reason(refusal(&a, &b).await).contains("not signed by an authority"));
    set_mode(0o600).unwrap();
    tokio::time::sleep(65 * SECOND).await;
    a.kernel.dial(&b.address(), None, SECOND).await.unwrap();
}

/// The acceptor knows the dialer a round trip later than by Noise.
#[tokio::test(start_paused = true)]
async fn nodes_may_be_as_far_apart_as_without_tls() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let folder = authority.folder(&["a", "b"]);
    let far = async |name: &str| {
        let config = Config::builder(id(name), Tls::node(&folder, &id(name), &keys()).unwrap());
        let config = config.transport(Far::new(network.host(name), Duration::from_millis(400)));
        start(config.listen(Address::new(name, 0).unwrap())).await
    };
    let (a, b) = (far("a").await, far("b").await);
    a.kernel.dial(&b.address(), None, 10 * SECOND).await.unwrap();
    a.echo(&b, "far").await.unwrap();

    let _stranger = network.host("stranger").connect(&b.address()).await.unwrap();
    tokio::time::sleep(2 * SECOND).await;
    assert_eq!(b.kernel.refused(), [(RefusedReason::Timeout, 1)], "a stranger has less time than a member");
}

#[tokio::test(start_paused = true)]
async fn a_peer_need_not_know_who_stands_between_a_certificate_and_its_authority() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _b_folder) = good(&network, "b", &authority).await;
    let (folder, intermediate) = (authority.folder(&["a"]), authority.intermediate(|_| {}));
    let (own, key) = intermediate.sign(&["a"], |_| {});
    certificates::write(folder.path(), "tls.crt", &(own.pem() + &intermediate.pem()));
    certificates::write(folder.path(), "tls.key", &key.serialize_pem());
    let a = node_by(&network, "a", Tls::node(&folder, &id("a"), &keys()).unwrap()).await;
    for (from, to) in [(&a, &b), (&b, &a)] {
        from.kernel.dial(&to.address(), None, SECOND).await.unwrap();
    }
}

/// What a node says of certificates that no peer would accept.
#[test]
fn a_node_does_not_begin_with_certificates_that_do_not_work() {
    let authority = Authority::new();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let error = || Tls::node(path, &id("a"), &keys()).unwrap_err();
    let missing = error();
    assert!(matches!(&missing, TlsError::Unreadable { path, .. } if path.ends_with("ca.crt")), "{missing}");

    let says = |said: &str| {
        let error = error();
        assert!(matches!(error, TlsError::Unusable { .. }) && error.to_string().ends_with(said), "{error}");
    };
    let written = |names: &[&str], change: fn(&mut CertificateParams)| authority.write(path, names, change);
    written(&["b"], |_| {});
    says(
        "tls.crt cannot be used: it does not name this node: `a` must be among its subject alternative names",
    );
    written(&["a"], |params| params.not_after = date_time_ymd(2020, 1, 1));
    says("tls.crt cannot be used: it has expired");
    written(&["a"], |params| params.not_before = date_time_ymd(2400, 1, 1));
    says("tls.crt cannot be used: it is not valid yet, according to this machine's clock");
    written(&["a"], |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    says("tls.crt cannot be used: it is a CA certificate: issue it with basicConstraints=CA:FALSE");
    for usage in [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth] {
        authority.write(path, &["a"], |params| params.extended_key_usages = vec![usage]);
        says("tls.crt cannot be used: its extended key usage must allow both servers and clients");
    }
    certificates::write(path, "ca.crt", &Authority::new().pem());
    says("tls.crt cannot be used: it is not signed by an authority in ca.crt");
    written(&["a"], |_| {});
    certificates::write(path, "tls.key", &authority.sign(&["a"], |_| {}).1.serialize_pem());
    says("tls.key cannot be used: it is not the private key of tls.crt");
    certificates::write(path, "tls.key", "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n");
    says(
        "tls.key cannot be used: it is not a P-256, P-384 or Ed25519 key, or an RSA key of 2,048 bits or more",
    );
    certificates::write(path, "tls.key", "-----BEGIN ENCRYPTED PRIVATE KEY-----\n");
    says("tls.key cannot be used: it contains no unencrypted PEM private key");
    certificates::write(path, "tls.crt", "");
    says("tls.crt cannot be used: it contains no PEM certificate");

    written(&["a"], |_| {});
    Tls::node(path, &id("a"), &keys()).unwrap();
    let unnamed = Tls::node(path, &id("node a"), &keys()).unwrap_err();
    assert!(matches!(unnamed, TlsError::Id { .. }), "{unnamed}");
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        fs::set_permissions(path.join("tls.key"), fs::Permissions::from_mode(0o644)).unwrap();
        let shared = error();
        assert!(matches!(shared, TlsError::Shared { mode: 0o644, .. }), "{shared}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cookie_is_changed_under_tls_as_without() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (a, _a_folder) = good(&network, "a", &authority).await;
    let (b, _b_folder) = good(&network, "b", &authority).await;
    a.connect(&b);
    a.echo(&b, "before").await.unwrap();
    let (old, new) = (cookie(false), cookie(true));
    let mut keys = KeyRing::new(old.clone());
    keys.add(new.clone()).unwrap();
    a.kernel.set_keys(&keys);
    // A dial proves all cookies at once, so the peer need not know the first.
    let folder = authority.folder(&["c"]);
    let c = node_by(&network, "c", Tls::node(&folder, &id("c"), &KeyRing::new(new.clone())).unwrap()).await;
    a.kernel.dial(&c.address(), None, SECOND).await.unwrap();
    let mut events = b.kernel.events();
    b.kernel.set_keys(&keys);
    settle().await;
    keys.prefer(new.name()).unwrap();
    keys.retire(old.name()).unwrap();
    for node in [&a, &b] {
        node.kernel.set_keys(&keys);
    }
    tokio::time::sleep(5 * SECOND).await;
    a.echo(&b, "after").await.unwrap();
    let peers = a.kernel.peers();
    assert!(peers.iter().all(|peer| peer.keys == [new.name()] && peer.traffic.sessions == 1), "{peers:?}");

    b.kernel.set_keys(&KeyRing::new(old));
    let down = next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
    assert!(matches!(down, PeerEvent::Down { reason: DownReason::KeyRetired, .. }), "{down:?}");
}

/// Bytes of a handshake from the dialer and to it.
async fn bytes_of_a_handshake(network: &MemoryNetwork, b: &TestNode, folder: &TempDir) -> (usize, usize) {
    let wire = Wire::new(network.host("a"));
    let bytes = wire.bytes.clone();
    dial_over(wire, b, folder).await.unwrap();
    *bytes.lock().unwrap()
}

async fn dial_over(wire: Wire, b: &TestNode, folder: &TempDir) -> Result<(), ConnectError> {
    let tls = Tls::node(folder, &id("a"), &keys()).unwrap();
    let a = start(Config::builder(id("a"), tls).transport(wire)).await;
    let dialed = a.kernel.dial(&b.address(), None, 5 * SECOND).await.map(drop);
    drop(a);
    settle().await;
    dialed
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_stops_in_the_middle_of_any_step_holds_no_place() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _folder) = good(&network, "b", &authority).await;
    let folder = authority.folder(&["a"]);
    let (sent, received) = bytes_of_a_handshake(&network, &b, &folder).await;
    for (total, of_sent) in [(sent, true), (received, false)] {
        // The last bytes are frames, and not waited for.
        for bytes in (0..total - 60).step_by(97) {
            for breaks in [false, true] {
                let mut wire = Wire::new(network.host("a"));
                let fate = if of_sent { &mut wire.sent } else { &mut wire.received };
                *(if breaks { &mut fate.cut } else { &mut fate.stall }) = Some(bytes);
                let dialed = dial_over(wire, &b, &folder).await;
                let Err(ConnectError::Handshake { source, .. }) = dialed else {
                    panic!("{bytes}: {dialed:?}")
                };
                assert!(
                    matches!(
                        source,
                        HandshakeError::Timeout | HandshakeError::Closed | HandshakeError::Io(_)
                    ),
                    "{bytes}: {source:?}"
                );
                tokio::time::sleep(5 * SECOND).await;
                assert!(b.kernel.peers().is_empty(), "{bytes} left something behind");
            }
        }
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_changed_byte_of_a_handshake_gains_nothing() {
    let (network, authority) = (MemoryNetwork::new(), Authority::new());
    let (b, _folder) = good(&network, "b", &authority).await;
    let folder = authority.folder(&["a"]);
    let (sent, received) = bytes_of_a_handshake(&network, &b, &folder).await;
    let (mut tried, mut unnoticed) = (0, 0);
    for (total, of_sent) in [(sent, true), (received, false)] {
        for index in (0..total - 60).step_by(13) {
            let mut wire = Wire::new(network.host("a"));
            (if of_sent { &mut wire.sent } else { &mut wire.received }).flip = Some(index);
            tried += 1;
            unnoticed += u32::from(dial_over(wire, &b, &folder).await.is_ok());
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert!(b.kernel.peers().is_empty(), "byte {index} left something behind");
        }
    }
    // TLS does not look at some bytes before its records, and the last ones here may be frames.
    assert!(unnoticed * 10 < tried, "{unnoticed} of {tried} changed bytes went unnoticed");
}
