//! Connections as TCP provides them: bytes arrive in order or not at all, and may be delayed, held back or reset.

mod transport;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::task::{Poll, Waker};

use bytes::{Buf, Bytes};
use tokio::io::ReadBuf;

pub(super) use transport::Interface;

use super::timeline::digest;
use crate::Random;

pub(super) struct Network {
    seed: u64,
    /// The two ends of a connection are neighbours: see [`SocketId::peer`].
    sockets: Vec<Socket>,
    listeners: BTreeMap<Port, Backlog>,
    /// For each receiving machine, when the first segment of each sending socket arrives.
    arrivals: Vec<BTreeSet<(u64, SocketId)>>,
    /// The directions (from, to) in which nothing passes.
    blocked: BTreeSet<(usize, usize)>,
    /// The directions in which no connection can be made.
    refused: BTreeSet<(usize, usize)>,
    /// The sockets whose first segment was due in a blocked direction.
    held: BTreeSet<SocketId>,
    /// Each direction has its own delays, so that traffic on one does not shift the others.
    delays: BTreeMap<(usize, usize), Random>,
}

/// A machine and a port number.
pub(super) type Port = (usize, u16);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SocketId(usize);

#[derive(Default)]
struct Backlog {
    sockets: VecDeque<SocketId>,
    acceptor: Option<Waker>,
}

#[derive(Default)]
struct Socket {
    machine: usize,
    phase: Phase,
    /// Segments on their way to the peer, with their arrival times.
    in_flight: VecDeque<(u64, Segment)>,
    /// The bytes written here that the peer has not read.
    unread_bytes: usize,
    received: VecDeque<Bytes>,
    has_sent_end: bool,
    has_received_end: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The accepting end, before the connection request arrives.
    #[default]
    Unborn,
    Connecting,
    Open,
    Reset,
    /// Nobody reads any more. Further data is answered with a reset.
    Closed,
}

enum Segment {
    Connect { port: u16 },
    Accept,
    Data(Bytes),
    End,
    Reset,
}

impl SocketId {
    fn peer(self) -> Self {
        Self(self.0 ^ 1)
    }
}

/// What the scheduler and the faults do to the network.
impl Network {
    pub(super) fn new(seed: u64) -> Self {
        let (sockets, listeners, arrivals, blocked, refused, held, delays) = Default::default();
        Self { seed, sockets, listeners, arrivals, blocked, refused, held, delays }
    }

    pub(super) fn add_machine(&mut self) {
        self.arrivals.push(BTreeSet::new());
    }

    pub(super) fn next_arrival_ms(&self, machine: usize) -> Option<u64> {
        self.arrivals[machine].first().map(|(at_ms, _)| *at_ms)
    }

    /// Hands a machine the segments that are due.
    pub(super) fn deliver(&mut self, now_ms: u64, machine: usize) {
        while let Some(&(at_ms, from)) = self.arrivals[machine].first()
            && at_ms <= now_ms
        {
            self.arrivals[machine].pop_first();
            if self.blocked.contains(&self.direction(from)) {
                self.held.insert(from);
            } else if let Some((_, segment)) = self.sockets[from.0].in_flight.pop_front() {
                self.schedule(from);
                self.receive(now_ms, from.peer(), segment);
            }
        }
    }

    /// Sets the blocked directions. What was held back in the others is retransmitted soon.
    pub(super) fn block(&mut self, now_ms: u64, blocked: BTreeSet<(usize, usize)>) {
        self.blocked = blocked;
        for from in std::mem::take(&mut self.held) {
            if self.blocked.contains(&self.direction(from)) {
                self.held.insert(from);
                continue;
            }
            let at_ms = now_ms + 1 + self.delays(from).below(RETRANSMISSION_MS_MAX);
            self.arrivals[self.sockets[from.peer().0].machine].insert((at_ms, from));
        }
    }

    /// Resets both ends of all connections of a machine.
    pub(super) fn reset(&mut self, machine: usize) {
        self.sockets_of(machine).into_iter().for_each(|id| self.reset_connection(id));
    }

    /// Sets the directions in which connections are refused, and resets the connections of the new ones.
    pub(super) fn refuse(&mut self, refused: BTreeSet<(usize, usize)>) {
        for direction in &refused - &self.refused {
            for id in self.sockets_of(direction.0) {
                if self.direction(id) == direction {
                    self.reset_connection(id);
                }
            }
        }
        self.refused = refused;
    }

    fn reset_connection(&mut self, id: SocketId) {
        for end in [id, id.peer()] {
            self.discard(end, 0);
            self.sockets[end.0].reset();
        }
    }

    /// The process has ended, and the operating system closes its sockets.
    pub(super) fn close_all(&mut self, now_ms: u64, machine: usize) {
        self.listeners.retain(|(owner, _), _| *owner != machine);
        for id in self.sockets_of(machine) {
            self.shut_down(now_ms, id);
            self.close(id);
        }
    }

    /// The machine has lost power. It says no goodbye, and retransmits nothing.
    pub(super) fn lose_power(&mut self, machine: usize) {
        self.listeners.retain(|(owner, _), _| *owner != machine);
        for id in self.sockets_of(machine) {
            let on_the_wire = if self.held.contains(&id) { 0 } else { self.sockets[id.0].in_flight.len() };
            let kept = self.delays(id).index(on_the_wire + 1);
            self.discard(id, kept);
            self.sockets[id.0].has_sent_end = true;
            self.close(id);
        }
    }

    /// Loses all but the first `kept` segments in flight.
    fn discard(&mut self, from: SocketId, kept: usize) {
        self.sockets[from.0].in_flight.truncate(kept);
        if kept == 0 {
            self.held.remove(&from);
            self.arrivals[self.sockets[from.peer().0].machine].retain(|(_, id)| *id != from);
        }
    }

    fn sockets_of(&self, machine: usize) -> Vec<SocketId> {
        let is_own = |socket: &Socket| socket.machine == machine && socket.phase != Phase::Unborn;
        (0..self.sockets.len()).filter(|id| is_own(&self.sockets[*id])).map(SocketId).collect()
    }

    fn direction(&self, from: SocketId) -> (usize, usize) {
        (self.sockets[from.0].machine, self.sockets[from.peer().0].machine)
    }

    fn delays(&mut self, from: SocketId) -> &mut Random {
        let (seed, direction) = (self.seed, self.direction(from));
        self.delays.entry(direction).or_insert_with(|| Random::new(digest(seed, direction)))
    }

    fn send(&mut self, now_ms: u64, from: SocketId, segment: Segment) {
        let delays = self.delays(from);
        let spread_ms = if delays.one_in(PACKETS_PER_LOSS) { RETRANSMISSION_MS_MAX } else { LATENCY_MS_MAX };
        let at_ms = now_ms + 1 + delays.below(spread_ms);
        self.sockets[from.0].in_flight.push_back((at_ms, segment));
        if self.sockets[from.0].in_flight.len() == 1 {
            self.schedule(from);
        }
    }

    fn schedule(&mut self, from: SocketId) {
        if let Some(&(at_ms, _)) = self.sockets[from.0].in_flight.front() {
            self.arrivals[self.sockets[from.peer().0].machine].insert((at_ms, from));
        }
    }

    fn receive(&mut self, now_ms: u64, id: SocketId, segment: Segment) {
        let is_allowed = !self.refused.contains(&self.direction(id));
        let socket = &mut self.sockets[id.0];
        match (segment, socket.phase) {
            (Segment::Connect { port }, Phase::Unborn) => {
                let Some(backlog) = self.listeners.get_mut(&(socket.machine, port)).filter(|_| is_allowed)
                else {
                    socket.phase = Phase::Closed;
                    return self.send(now_ms, id, Segment::Reset);
                };
                socket.phase = Phase::Open;
                backlog.sockets.push_back(id);
                wake(&mut backlog.acceptor);
                return self.send(now_ms, id, Segment::Accept);
            }
            (Segment::Accept, Phase::Connecting) => socket.phase = Phase::Open,
            (Segment::Data(bytes), Phase::Open) => socket.received.push_back(bytes),
            (Segment::End, _) => socket.has_received_end = true,
            (Segment::Reset, _) => socket.reset(),
            _ => return self.send(now_ms, id, Segment::Reset),
        }
        wake(&mut socket.reader);
    }
}

/// The system calls of a process.
impl Network {
    /// Returns the port number, which is a free one if 0 was asked for.
    fn listen(&mut self, (machine, port): Port) -> io::Result<u16> {
        let mut candidates = if port == 0 { EPHEMERAL_PORTS } else { port..=port };
        let port = candidates.find(|port| !self.listeners.contains_key(&(machine, *port)));
        let port = port.ok_or(ErrorKind::AddrInUse)?;
        self.listeners.insert((machine, port), Backlog::default());
        Ok(port)
    }

    fn stop_listening(&mut self, now_ms: u64, port: Port) {
        for id in self.listeners.remove(&port).unwrap_or_default().sockets {
            self.close(id);
            self.send(now_ms, id, Segment::Reset);
        }
    }

    /// Returns the socket and the peer's machine.
    fn poll_accept(&mut self, port: Port, waker: &Waker) -> Poll<(SocketId, usize)> {
        let backlog = self.listeners.get_mut(&port).expect("a live listener is registered");
        let Some(id) = backlog.sockets.pop_front() else { return wait(&mut backlog.acceptor, waker) };
        Poll::Ready((id, self.direction(id).1))
    }

    fn connect(&mut self, now_ms: u64, from: usize, (to, port): Port) -> SocketId {
        let id = SocketId(self.sockets.len());
        self.sockets.push(Socket { machine: from, phase: Phase::Connecting, ..Socket::default() });
        self.sockets.push(Socket { machine: to, ..Socket::default() });
        self.send(now_ms, id, Segment::Connect { port });
        id
    }

    fn poll_connected(&mut self, id: SocketId, waker: &Waker) -> Poll<io::Result<()>> {
        let socket = &mut self.sockets[id.0];
        match socket.phase {
            Phase::Connecting => wait(&mut socket.reader, waker),
            Phase::Open => Poll::Ready(Ok(())),
            _ => Poll::Ready(Err(ErrorKind::ConnectionRefused.into())),
        }
    }

    fn poll_read(&mut self, id: SocketId, waker: &Waker, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let socket = &mut self.sockets[id.0];
        if socket.received.is_empty() && !socket.has_received_end {
            return match socket.phase {
                Phase::Reset => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
                _ => wait(&mut socket.reader, waker),
            };
        }
        let room = buffer.remaining();
        while buffer.remaining() > 0
            && let Some(bytes) = socket.received.front_mut()
        {
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..count]);
            bytes.advance(count);
            if bytes.is_empty() {
                socket.received.pop_front();
            }
        }
        let peer = &mut self.sockets[id.peer().0];
        peer.unread_bytes -= room - buffer.remaining();
        wake(&mut peer.writer);
        Poll::Ready(Ok(()))
    }

    fn poll_write(
        &mut self,
        now_ms: u64,
        id: SocketId,
        waker: &Waker,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let socket = &mut self.sockets[id.0];
        if socket.phase == Phase::Reset || socket.has_sent_end {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        if socket.unread_bytes == WINDOW_BYTES {
            return wait(&mut socket.writer, waker);
        }
        let count = bytes.len().min(WINDOW_BYTES - socket.unread_bytes);
        if count > 0 {
            socket.unread_bytes += count;
            self.send(now_ms, id, Segment::Data(Bytes::copy_from_slice(&bytes[..count])));
        }
        Poll::Ready(Ok(count))
    }

    fn shut_down(&mut self, now_ms: u64, id: SocketId) {
        let socket = &mut self.sockets[id.0];
        if !std::mem::replace(&mut socket.has_sent_end, true) && socket.phase != Phase::Reset {
            self.send(now_ms, id, Segment::End);
        }
    }

    /// Stops reading.
    fn close(&mut self, id: SocketId) {
        let socket = &mut self.sockets[id.0];
        socket.phase = Phase::Closed;
        socket.received = VecDeque::new();
    }
}

impl Socket {
    fn reset(&mut self) {
        if self.phase != Phase::Closed {
            self.phase = Phase::Reset;
        }
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

fn wait<T>(slot: &mut Option<Waker>, waker: &Waker) -> Poll<T> {
    *slot = Some(waker.clone());
    Poll::Pending
}

fn wake(slot: &mut Option<Waker>) {
    if let Some(waker) = slot.take() {
        waker.wake();
    }
}

const LATENCY_MS_MAX: u64 = 3;
const PACKETS_PER_LOSS: u64 = 200;
/// A lost packet is retransmitted within this time. It delays all that follows it.
const RETRANSMISSION_MS_MAX: u64 = 300;
/// A writer waits when this much is unread.
const WINDOW_BYTES: usize = 256 << 10;
const EPHEMERAL_PORTS: std::ops::RangeInclusive<u16> = 49_152..=65_535;
