//! The conformance suite for [`Security`].

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use netcore::Address;
use netcore::internal::step;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufWriter, ReadBuf};

use crate::security::{Channel, Open, Seal, Security};
use crate::transport::Connection;

/// Checks a [`Security`] against its [contract](Security#contract). `stranger` has a different secret, and must be rejected in both
/// directions. The suite cannot judge the strength of the cryptography.
///
/// # Panics
///
/// Panics if the security does not conform.
pub async fn security(security: &dyn Security, stranger: Option<&dyn Security>) {
    let (mut dialer, mut acceptor) =
        step("a handshake flushes its messages, and ends", channels(security)).await;
    step("no byte after the handshake is lost", carries_bytes(security, pair())).await;
    let (near, far) = pair();
    step("a handshake may arrive byte by byte", carries_bytes(security, (trickled(near), trickled(far))))
        .await;
    for plain in [&b""[..], b"x", &[7; 65_000]] {
        pass(&mut *dialer.seal, &mut *acceptor.open, plain);
        pass(&mut *acceptor.seal, &mut *dialer.open, plain);
    }
    if dialer.seal.overhead_bytes() > 0 {
        step("every handshake ends", forgeries_are_refused(security)).await;
    }
    if let Some(stranger) = stranger {
        step("a dial to a stranger fails", strangers_are_refused(security, stranger)).await;
        step("the dial of a stranger fails", strangers_are_refused(stranger, security)).await;
    }
    step("a handshake ends with its connection", nonsense_is_refused(security)).await;
}

/// Each end writes as soon as its own handshake has ended.
async fn carries_bytes(security: &dyn Security, (near, far): (Connection, Connection)) {
    let dialing = async {
        let dialed = security.client(near, b"hello".to_vec()).await;
        exchange(dialed.expect("the dialer gets a channel"), b"welcome").await
    };
    let accepting = async {
        let accepted = security.server(far, b"welcome".to_vec(), &|| ()).await;
        exchange(accepted.expect("the acceptor gets a channel"), b"hello").await
    };
    let _channels = tokio::join!(dialing, accepting);
}

async fn exchange((mut channel, message): (Channel, Vec<u8>), expected: &[u8]) -> Channel {
    assert_eq!(message, expected, "a handshake's message was changed");
    channel.write.write_all(b"record").await.expect("a channel takes bytes");
    channel.write.flush().await.expect("a channel takes bytes");
    let mut record = [0; 6];
    channel.read.read_exact(&mut record).await.expect("a channel carries bytes");
    assert_eq!(&record, b"record", "the bytes after the handshake were changed");
    channel
}

async fn nonsense_is_refused(security: &dyn Security) {
    let (near, mut far) = pair();
    far.write.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("a pipe takes bytes");
    far.write.flush().await.expect("a pipe takes bytes");
    drop(far);
    let never = || panic!("random bytes were authenticated");
    assert!(security.server(near, b"welcome".to_vec(), &never).await.is_err(), "random bytes were accepted");
    let (near, far) = pair();
    drop(far);
    assert!(security.client(near, b"hello".to_vec()).await.is_err(), "no peer was accepted");
}

/// Both ends of a channel, after they have told each other something.
async fn channels(security: &dyn Security) -> (Channel, Channel) {
    let (near, far) = pair();
    let reported = AtomicUsize::new(0);
    let authentic = || {
        reported.fetch_add(1, Ordering::Relaxed);
    };
    let (hello, welcome) = (vec![1; 600], vec![2; 700]);
    let (dialed, accepted) =
        tokio::join!(security.client(near, hello.clone()), security.server(far, welcome.clone(), &authentic));
    let (dialer, told) = dialed.expect("the dialer gets a channel");
    assert_eq!(told, welcome, "the acceptor's message was changed");
    let (acceptor, told) = accepted.expect("the acceptor gets a channel");
    assert_eq!(told, hello, "the dialer's message was changed");
    assert_eq!(reported.load(Ordering::Relaxed), 1, "an authentic dialer is reported once");
    assert_eq!(dialer.seal.overhead_bytes(), acceptor.open.overhead_bytes());
    assert_eq!(acceptor.seal.overhead_bytes(), dialer.open.overhead_bytes());
    (dialer, acceptor)
}

/// Seals a record: its header, and what follows it.
fn sealed(seal: &mut dyn Seal, plain: &[u8]) -> ([u8; 2], Vec<u8>) {
    let bytes = plain.len() + seal.overhead_bytes();
    let header = u16::try_from(bytes).expect("a full record must have room for the overhead").to_be_bytes();
    let mut record = [&header[..], plain].concat();
    seal.seal(header, &mut record, header.len()).expect("a record can be sealed");
    assert_eq!(record.len(), header.len() + bytes, "sealing must add the declared overhead");
    (header, record.split_off(header.len()))
}

fn opens(open: &mut dyn Open, (header, record): &([u8; 2], Vec<u8>)) -> Option<Vec<u8>> {
    let mut record = record.clone();
    let plain_bytes = open.open(*header, &mut record).ok()?;
    record.truncate(plain_bytes);
    Some(record)
}

fn pass(seal: &mut dyn Seal, open: &mut dyn Open, plain: &[u8]) {
    let record = sealed(seal, plain);
    assert_eq!(opens(open, &record).as_deref(), Some(plain), "a record of {} bytes", plain.len());
}

/// A record that was changed, repeated, moved or turned back opens nowhere.
async fn forgeries_are_refused(security: &dyn Security) {
    for forgery in
        ["changed", "its header changed", "repeated", "reordered", "reflected", "of another channel"]
    {
        let (mut dialer, mut acceptor) = channels(security).await;
        let mut first = sealed(&mut *dialer.seal, b"first");
        let opened = match forgery {
            "changed" => {
                first.1[0] ^= 1;
                opens(&mut *acceptor.open, &first)
            }
            "its header changed" => {
                first.0[0] ^= 1;
                opens(&mut *acceptor.open, &first)
            }
            "repeated" => {
                assert!(opens(&mut *acceptor.open, &first).is_some());
                opens(&mut *acceptor.open, &first)
            }
            "reordered" => opens(&mut *acceptor.open, &sealed(&mut *dialer.seal, b"second")),
            "reflected" => opens(&mut *dialer.open, &first),
            _ => opens(&mut *channels(security).await.1.open, &first),
        };
        assert_eq!(opened, None, "a record that was {forgery} was accepted");
    }
}

async fn strangers_are_refused(dialer: &dyn Security, acceptor: &dyn Security) {
    let (near, far) = pair();
    let never = || panic!("a peer with other credentials was authenticated");
    let (dialed, accepted) = tokio::join!(
        dialer.client(near, b"hello".to_vec()),
        acceptor.server(far, b"welcome".to_vec(), &never)
    );
    assert!(dialed.is_err() && accepted.is_err(), "a peer with other credentials was accepted");
}

/// Two ends of one connection, which buffers writes until they are flushed.
fn pair() -> (Connection, Connection) {
    let (near, far) = tokio::io::duplex(64 * 1_024);
    let connection = |stream| {
        let (read, write) = tokio::io::split(stream);
        let remote = Address::new("pipe", 1).expect("a good address");
        Connection::new(read, BufWriter::new(write), remote)
    };
    (connection(near), connection(far))
}

fn trickled(connection: Connection) -> Connection {
    Connection::new(Trickle(connection.read), connection.write, connection.remote)
}

/// Reads one byte at a time.
struct Trickle(Box<dyn AsyncRead + Send + Unpin>);

impl AsyncRead for Trickle {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut byte = [0];
        let mut byte = ReadBuf::new(&mut byte[..buffer.remaining().min(1)]);
        ready!(Pin::new(&mut self.0).poll_read(context, &mut byte))?;
        buffer.put_slice(byte.filled());
        Poll::Ready(Ok(()))
    }
}
