//! A host in memory at which bytes arrive late. Its tests run with `start_paused = true`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use netkernel::{Address, BoxFuture, Connection, Listener, MemoryHost, Transport};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::Sleep;

use super::MS;

/// A transport, or its listener.
#[derive(Debug)]
pub(crate) struct Slow<T>(pub(crate) T);

impl Transport for Slow<MemoryHost> {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(Slow(self.0.bind(address).await?)) as Box<dyn Listener>) })
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async { self.0.connect(address).await.map(delay) })
    }
}

impl Listener for Slow<Box<dyn Listener>> {
    fn local_address(&self) -> Address {
        self.0.local_address()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { self.0.accept().await.map(delay) })
    }
}

fn delay(connection: Connection) -> Connection {
    Connection::new(Late { read: connection.read, held: None }, connection.write, connection.remote)
}

/// Holds back the bytes of each read for a millisecond.
struct Late {
    read: Box<dyn AsyncRead + Send + Unpin>,
    held: Option<Held>,
}

/// Bytes, and their arrival.
type Held = (io::Cursor<Vec<u8>>, Pin<Box<Sleep>>);

impl AsyncRead for Late {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (mut bytes, mut arrival) = match self.held.take() {
            Some(held) => held,
            None => {
                let mut read = ReadBuf::new(buf.initialize_unfilled());
                ready!(Pin::new(&mut self.read).poll_read(cx, &mut read))?;
                (io::Cursor::new(read.filled().to_vec()), Box::pin(tokio::time::sleep(MS)))
            }
        };
        let read = arrival
            .as_mut()
            .poll(cx)
            .map(|()| io::Read::read(&mut bytes, buf.initialize_unfilled()).map(|count| buf.advance(count)));
        if read.is_pending() || bytes.position() < bytes.get_ref().len() as u64 {
            self.held = Some((bytes, arrival));
        }
        read
    }
}
