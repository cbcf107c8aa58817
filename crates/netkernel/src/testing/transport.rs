//! The conformance suite for [`Transport`].

use std::io::ErrorKind;
use std::time::Duration;

use netcore::internal::step;
use netcore::{Address, host};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

use crate::transport::{Connection, Listener, Transport};

/// Checks a [`Transport`] against its [contract](Transport#contract). The port of `listen` is 0, for any free port.
///
/// # Panics
///
/// Panics if the transport does not conform.
pub async fn transport(transport: &dyn Transport, listen: &Address) {
    assert_eq!(listen.port(), 0, "the suite must be able to listen on any free port");
    let mut listener = step("a free port can be bound, once", bind(transport, listen)).await;
    let address = listener.local_address();
    let first = step("a connection is accepted", connect(transport, &mut *listener)).await;
    let second = step("a second connection is accepted", connect(transport, &mut *listener)).await;
    for (near, far) in [first, second] {
        step("bytes arrive, and then the end of each direction", exchange(near, far)).await;
    }
    drop(listener);
    step("a dial ends within its timeout", is_refused(transport, &address)).await;
}

async fn bind(transport: &dyn Transport, listen: &Address) -> Box<dyn Listener> {
    let listener = transport.bind(listen).await.expect("a free port can be listened at");
    let address = listener.local_address();
    assert_ne!(address.port(), 0, "a listener must report its port");
    assert!(transport.bind(&address).await.is_err(), "a port in use was bound twice");
    listener
}

async fn connect(transport: &dyn Transport, listener: &mut dyn Listener) -> (Connection, Connection) {
    // Cancel safety: a cancelled accept loses no connection.
    host::select! {
        biased;
        () = tokio::task::yield_now() => {}
        _ = listener.accept() => panic!("a connection was accepted before any was made"),
    }
    let address = listener.local_address();
    let connected = tokio::try_join!(transport.connect(&address), listener.accept());
    connected.expect("a listener can be reached")
}

async fn exchange(mut near: Connection, mut far: Connection) {
    let pattern: Vec<u8> = (0..1_000_000u32).map(|index| (index % 251) as u8).collect();
    let send = async {
        near.write.write_all(&pattern).await.expect("bytes can be sent");
        near.write.shutdown().await.expect("the sender can say that this is all");
    };
    let receive = async {
        let mut received = Vec::new();
        far.read.read_to_end(&mut received).await.expect("bytes arrive");
        received
    };
    let ((), received) = tokio::join!(send, receive);
    assert!(received == pattern, "bytes were lost, changed or reordered");
    far.write.write_all(b"answer").await.expect("the other direction is still open");
    far.write.flush().await.expect("bytes can be sent");
    let mut answer = [0; 6];
    near.read.read_exact(&mut answer).await.expect("bytes arrive in the other direction");
    assert_eq!(&answer, b"answer");
    drop(far);
    let end = near.read.read(&mut [0]).await;
    assert!(matches!(end, Ok(0) | Err(_)), "the end of a connection was not reported");
}

/// A transport that cannot know that nothing listens, as over UDP, waits for its timeout.
async fn is_refused(transport: &dyn Transport, address: &Address) {
    let begun = Instant::now();
    let dialed = transport.connect_within(address, DIAL_TIME).await;
    let kind = dialed.expect_err("a closed listener accepted a connection").kind();
    let is_unanswered = kind == ErrorKind::TimedOut && begun.elapsed() >= DIAL_TIME;
    assert!(
        kind == ErrorKind::ConnectionRefused || is_unanswered,
        "a closed listener must be reported as ConnectionRefused, not {kind:?}: crashes would be detected late"
    );
}

/// Windows takes two seconds to report a refusal.
const DIAL_TIME: Duration = Duration::from_secs(5);
