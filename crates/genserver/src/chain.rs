//! Cycle detection: rejects a call that would deadlock, before it blocks.
//!
//! A handler that makes a call waits for the reply, and so do its callers. Each call carries these waiting servers, oldest first.
//! A call *to* one of them could never be answered, and is rejected. Crossing calls (A calls B while B calls A) share no chain,
//! and time out.
//!
//! A handler that starts or stops a server waits too. That server's calls carry the handler's chain until the wait ends.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use netcore::Incarnation;
use serde::{Deserialize, Serialize};
use values::varint;

use crate::pid::Pid;
use crate::remote::held::Held;

/// The servers that wait for a call, oldest first. A layer with calls of its own sends them along, so that it detects cycles too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callers(Vec<Pid>);

impl Callers {
    /// The running handler's server, and the servers that wait for it. Empty outside a handler.
    #[must_use]
    pub fn current() -> Self {
        Self(crate::scope::inherited().waiting.map_or_default(|waiting| waiting.to_vec()))
    }

    /// Whether no server waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `server` waits, so that it could never answer the call.
    #[must_use]
    pub fn contains(&self, server: &Pid) -> bool {
        self.0.contains(server)
    }

    /// Adds a server that cannot answer until the call has ended. The oldest gives way at the limit of a chain.
    pub fn push(&mut self, server: Pid) {
        if self.0.len() >= LINKS_MAX {
            self.0.remove(0);
        }
        self.0.push(server);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Pid> {
        self.0.iter()
    }

    pub(crate) fn chain(&self) -> Option<Arc<Chain>> {
        (!self.is_empty()).then(|| Arc::new(Chain::new(self.0[..].into())))
    }
}

/// The servers that wait for one call.
pub(crate) struct Chain {
    links: Links,
    answered: AtomicBool,
}

/// The servers of a chain. Most calls from other nodes make no calls of their own: what came is read when one does.
enum Links {
    Read(Arc<[Pid]>),
    Encoded(Held, OnceLock<Box<[Pid]>>),
}

/// A server of a chain as it travels, which is as a [`Pid`] does, read where it lies.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link<'a> {
    node: &'a [u8],
    incarnation: u64,
    number: u64,
    name: Option<&'a [u8]>,
}

impl Chain {
    pub(crate) fn new(links: Arc<[Pid]>) -> Self {
        Self { links: Links::Read(links), answered: AtomicBool::new(false) }
    }

    /// Of [`Link`]s that came from another node, one after the other.
    pub(crate) fn encoded(links: Held) -> Self {
        Self { links: Links::Encoded(links, OnceLock::new()), answered: AtomicBool::new(false) }
    }

    /// The chain in the header of a body that came from another node, if any server waits.
    pub(crate) fn of(body: &Bytes, links: &[u8]) -> Option<Arc<Self>> {
        (!links.is_empty()).then(|| Arc::new(Self::encoded(Held::of(body, links))))
    }

    /// Marks the call as answered.
    pub(crate) fn answer(&self) {
        self.answered.store(true, Ordering::Release);
    }

    /// The waiting servers. Empty once the call is answered.
    pub(crate) fn waiting(&self) -> &[Pid] {
        if self.answered.load(Ordering::Acquire) { &[] } else { self.links.read() }
    }

    /// The cycle that a call to `target` would close.
    pub(crate) fn circle(&self, target: &Pid) -> Option<Path> {
        match &self.links {
            Links::Encoded(links, _) if !read(links).any(|link| link.is(target)) => None,
            links => circle(links.read(), target),
        }
    }
}

impl Links {
    fn read(&self) -> &[Pid] {
        match self {
            Self::Read(links) => links,
            // Malformed links, which only a faulty node sends, are ignored.
            Self::Encoded(links, pids) => pids.get_or_init(|| read(links).filter_map(Link::pid).collect()),
        }
    }
}

/// The links in some bytes, up to what cannot be read.
fn read(mut bytes: &[u8]) -> impl Iterator<Item = Link<'_>> {
    std::iter::from_fn(move || Link::take(&mut bytes))
}

impl<'a> Link<'a> {
    /// Writes a server as its [`Pid`] would be written.
    pub(crate) fn write(pid: &Pid, body: &mut Vec<u8>) {
        varint::put_bytes(body, pid.node().as_str().as_bytes());
        varint::put_number(body, pid.incarnation().0);
        varint::put_number(body, pid.number());
        match pid.name() {
            None => body.push(0),
            Some(name) => {
                body.push(1);
                varint::put_bytes(body, name.as_str().as_bytes());
            }
        }
    }

    /// The next link.
    pub(crate) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let node = varint::take_bytes(bytes)?;
        let (incarnation, number) = (varint::take_number(bytes)?, varint::take_number(bytes)?);
        let name = match varint::take_byte(bytes)? {
            0 => None,
            1 => Some(varint::take_bytes(bytes)?),
            _ => return None,
        };
        Some(Self { node, incarnation, number, name })
    }

    fn is(&self, pid: &Pid) -> bool {
        (self.number, self.incarnation) == (pid.number(), pid.incarnation().0)
            && self.node == pid.node().as_str().as_bytes()
    }

    fn pid(self) -> Option<Pid> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let name = match self.name {
            Some(name) => Some(text(name)?.try_into().ok()?),
            None => None,
        };
        Some(Pid::new(text(self.node)?.try_into().ok()?, Incarnation(self.incarnation), self.number, name))
    }
}

/// The cycle that a call to `target` would close among the waiting servers.
pub(crate) fn circle(waiting: &[Pid], target: &Pid) -> Option<Path> {
    let start = waiting.iter().position(|link| link == target)?;
    let mut path = waiting[start..].to_vec();
    path.push(target.clone());
    Some(Path(path))
}

/// The servers of a call cycle. The first and the last are the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(pub(crate) Vec<Pid>);

impl Path {
    /// The servers, in the order of their calls.
    #[must_use]
    pub fn servers(&self) -> &[Pid] {
        &self.0
    }
}

impl fmt::Display for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, server) in self.0.iter().enumerate() {
            let arrow = if position == 0 { "" } else { " → " };
            write!(formatter, "{arrow}{server}")?;
        }
        Ok(())
    }
}

/// The maximum chain length. Older links are dropped, and a cycle through them ends by timeout.
pub(crate) const LINKS_MAX: usize = 32;
