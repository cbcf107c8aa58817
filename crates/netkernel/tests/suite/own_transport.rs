//! A `Transport` from public items only. It conforms, and the suite finds each of its optional faults.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use netkernel::{Address, BoxFuture, Connection, Insecure, Listener, Transport, testing};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio::sync::mpsc;

use crate::conformance::{fails_with, kernel};

#[tokio::test(start_paused = true)]
async fn an_own_transport_conforms_and_carries_a_kernel() {
    let pipes = Pipes::default();
    testing::transport(&pipes, &any_port()).await;
    let (a, _) = kernel("a", pipes.clone(), Insecure, any_port()).await;
    let (b, at_b) = kernel("b", pipes, Insecure, any_port()).await;
    testing::net(&a, &b, &at_b).await;
}

#[tokio::test(start_paused = true)]
async fn a_transport_with_one_fault_is_found() {
    for (fault, expected) in [
        (Fault::HidesItsPort, "must report its port"),
        (Fault::BindsTwice, "bound twice"),
        (Fault::AddsBytes, "lost, changed or reordered"),
        (Fault::NeverAccepts, "timed out: a connection is accepted"),
        (Fault::RefusesAs(ErrorKind::NotFound), "not NotFound"),
        (Fault::RefusesAs(ErrorKind::TimedOut), "not TimedOut"),
    ] {
        let pipes = Pipes { fault: Some(fault), ..Pipes::default() };
        fails_with(expected, async move { testing::transport(&pipes, &any_port()).await }).await;
    }
}

fn any_port() -> Address {
    "pipes:0".parse().unwrap()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    HidesItsPort,
    BindsTwice,
    AddsBytes,
    NeverAccepts,
    RefusesAs(ErrorKind),
}

#[derive(Debug, Clone, Default)]
struct Pipes {
    ports: Arc<Mutex<BTreeMap<u16, mpsc::Sender<DuplexStream>>>>,
    fault: Option<Fault>,
}

impl Transport for Pipes {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut ports = self.ports.lock().unwrap();
            ports.retain(|_, listener| !listener.is_closed());
            let port = match address.port() {
                0 => (1..u16::MAX).find(|port| !ports.contains_key(port)).unwrap(),
                port => port,
            };
            if ports.contains_key(&port) && self.fault != Some(Fault::BindsTwice) {
                return Err(ErrorKind::AddrInUse.into());
            }
            let (sender, incoming) = mpsc::channel(8);
            ports.insert(port, sender);
            let address = Address::new(address.host(), port).unwrap();
            Ok(Box::new(Port { address, incoming, fault: self.fault }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let refused = match self.fault {
                Some(Fault::RefusesAs(kind)) => kind,
                _ => ErrorKind::ConnectionRefused,
            };
            let listener = self.ports.lock().unwrap().get(&address.port()).cloned().ok_or(refused)?;
            let (near, far) = tokio::io::duplex(64 * 1_024);
            listener.send(far).await.map_err(|_| refused)?;
            let (read, write) = tokio::io::split(near);
            Ok(Connection::new(read, write, address.clone()))
        })
    }
}

#[derive(Debug)]
struct Port {
    address: Address,
    incoming: mpsc::Receiver<DuplexStream>,
    fault: Option<Fault>,
}

impl Listener for Port {
    fn local_address(&self) -> Address {
        if self.fault == Some(Fault::HidesItsPort) { any_port() } else { self.address.clone() }
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        if self.fault == Some(Fault::NeverAccepts) {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move {
            let (read, write) = tokio::io::split(self.incoming.recv().await.ok_or(ErrorKind::BrokenPipe)?);
            let added: &[u8] = if self.fault == Some(Fault::AddsBytes) { b"?" } else { b"" };
            Ok(Connection::new(added.chain(read), write, any_port()))
        })
    }
}
