//! Ports of the loopback interface.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use socket2::{Domain, Socket, Type};

/// A port at which nobody listens, and that the system gives to no other test while this value exists.
///
/// A socket is bound to it and does not listen. On Linux a node can listen there nevertheless, also after a restart. Other
/// systems do not allow that, so there the port is only free.
#[derive(Debug)]
pub struct Port {
    /// The port's number.
    pub number: u16,
    _socket: Option<Socket>,
}

impl Port {
    /// Reserves any free port.
    pub fn reserve() -> Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        let number = socket.local_addr()?.as_socket().context("it is an IP socket")?.port();
        Ok(Self { number, _socket: cfg!(target_os = "linux").then_some(socket) })
    }
}

/// Ports that were free a moment ago, for programs that cannot share a reserved one.
pub fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let ports = (0..N).map(|_| Port::reserve()).collect::<Result<Vec<_>>>()?;
    Ok(std::array::from_fn(|at| ports[at].number))
}
