//! The last two records of a handshake, by which a session is confirmed or is not.

use bytes::Bytes;
use netkernel::{
    ConnectError, HandshakeError, Listener, MemoryNetwork, Net, Noise, PeerEvent, RefusedReason, Security,
    Transport,
};

use crate::common::{SECOND, cookie, id, next, node, server, settle};
use crate::shim::{CAST, PING, Shim, control, frames, put_varint};

#[tokio::test(start_paused = true)]
async fn a_record_0_that_is_no_finish_confirms_nothing() {
    let network = MemoryNetwork::new();
    let b = node(&network, "b").await;
    let records = [&b""[..], b"FINISH", b"finish\x00", b"FINISI\x00", &control(PING, 1), &[0xff; 300]];
    for record in records {
        let mut shim = Shim::unconfirmed(&network, &b, "mallory", Shim::hello("mallory", 1)).await;
        shim.record(record).await;
        assert_eq!(shim.next_record().await, None, "{record:?} was answered");
        settle().await;
        assert!(b.kernel.peers().is_empty(), "{record:?} left something behind");
    }
    assert_eq!(b.kernel.refused(), [(RefusedReason::Malformed, records.len() as u64)]);
}

/// The accepting end of a handshake, as the node `z`, up to its answer.
async fn welcoming(listener: &mut dyn Listener) -> Shim {
    let connection = listener.accept().await.unwrap();
    let mut welcome = Shim::hello("z", 1);
    put_varint(&mut welcome, 77);
    let noise = Noise::new(&cookie(false));
    let (channel, _hello) = noise.server(connection, welcome, &|| {}).await.unwrap();
    let mut shim = Shim { channel };
    shim.next_record().await.expect("FINISH");
    shim
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_is_none_confirms_nothing() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    for (answer, malformed) in [(&b""[..], true), (&[9], true), (&[0, 0xff, 0xff], true), (&[3], false)] {
        let mut listener = network.host("z").bind(&"z:0".parse().unwrap()).await.unwrap();
        let address = listener.local_address();
        let answering = async {
            let mut shim = welcoming(&mut *listener).await;
            shim.record(answer).await;
            shim
        };
        let (dialed, _shim) = tokio::join!(a.kernel.dial(&address, None, SECOND), answering);
        let Err(ConnectError::Handshake { source, .. }) = dialed else { panic!("{answer:?}: {dialed:?}") };
        match source {
            HandshakeError::Malformed => assert!(malformed, "{answer:?}"),
            HandshakeError::Unavailable => assert!(!malformed, "{answer:?}"),
            other => panic!("{answer:?}: {other:?}"),
        }
        settle().await;
        assert!(a.kernel.peers().is_empty(), "{answer:?} left something behind");
    }
}

/// The first two messages have opened, so the cookies agree: what fails after them is not told as another cookie.
#[tokio::test(start_paused = true)]
async fn a_record_0_that_was_damaged_is_not_told_as_another_cookie() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let mut shim = Shim::unconfirmed(&network, &a, "mallory", Shim::hello("mallory", 1)).await;
    let mut finish = shim.sealed(b"FINISH\x00");
    *finish.last_mut().unwrap() ^= 1;
    shim.raw(&finish).await;
    assert_eq!(shim.next_record().await, None);
    settle().await;
    assert_eq!(a.kernel.refused(), [(RefusedReason::Damaged, 1)]);

    let mut listener = network.host("z").bind(&"z:0".parse().unwrap()).await.unwrap();
    let address = listener.local_address();
    let answering = async {
        let mut shim = welcoming(&mut *listener).await;
        let mut ready = shim.sealed(&[0, 0]);
        *ready.last_mut().unwrap() ^= 1;
        shim.raw(&ready).await;
        shim
    };
    let (dialed, _shim) = tokio::join!(a.kernel.dial(&address, None, SECOND), answering);
    let Err(ConnectError::Handshake { source, .. }) = dialed else { panic!("{dialed:?}") };
    assert!(matches!(source, HandshakeError::Damaged), "{source:?}");
    assert_eq!(source.to_string(), "a handshake record was damaged or forged");
}

/// READY may have been swallowed on its way. The dialer tries again then.
#[tokio::test(start_paused = true)]
async fn an_acceptor_has_a_session_only_when_its_dialer_is_heard_after_ready() {
    for dials_again in [true, false] {
        let network = MemoryNetwork::new();
        let b = node(&network, "b").await;
        let mut events = b.kernel.events();
        let mut unheard = Shim::unconfirmed(&network, &b, "a", Shim::hello("a", 1)).await;
        assert_eq!(unheard.finish().await.unwrap()[0], 0, "READY");
        settle().await;
        assert!(!b.kernel.peers()[0].connected);
        let mut again = None;
        if dials_again {
            let heard = again.insert(Shim::connect(&network, &b, "a").await);
            settle().await;
            b.kernel.try_cast(&id("a"), &server("sink"), Bytes::from("by the second")).unwrap();
            assert_eq!(next_cast(heard).await.unwrap(), b"by the second");
            next(&mut events, |event| matches!(event, PeerEvent::Up { .. })).await;
            assert_eq!(next_cast(&mut unheard).await, None, "the first is given up");
        } else {
            unheard.hung_up().await;
            settle().await;
            assert_eq!(b.kernel.peers().len(), 0);
        }
        let more = tokio::time::timeout(SECOND / 100, events.recv()).await;
        assert!(more.is_err(), "{more:?}");
        drop(again);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dial_that_was_given_up_for_a_better_session_is_not_counted_as_refused() {
    let network = MemoryNetwork::new();
    let (a, z) = (node(&network, "a").await, node(&network, "z").await);
    a.connect(&z);
    a.echo(&z, "connected").await.unwrap();
    drop(Shim::unconfirmed(&network, &a, "z", Shim::hello("z", 1)).await);
    settle().await;
    assert_eq!(a.kernel.refused(), []);
    drop(Shim::unconfirmed(&network, &a, "m", Shim::hello("m", 1)).await);
    settle().await;
    assert_eq!(a.kernel.refused(), [(RefusedReason::Closed, 1)]);
}

/// The body of the next cast; `None` at the end of the session's direction.
async fn next_cast(shim: &mut Shim) -> Option<Vec<u8>> {
    loop {
        let record = shim.next_record().await?;
        let cast = frames(&record).into_iter().find(|frame| frame.kind == CAST);
        if let Some(cast) = cast {
            return Some(cast.body.to_vec());
        }
    }
}
