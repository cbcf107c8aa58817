//! Machines that exchange messages under the control of a test.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use netkernel::NodeId;
use table::Key;
use table::proto::{
    Action, Answer, Batch, Context, Copies, Failure, Input, Machine, Message, Notice, Placement, Request,
    Select, Stored,
};

type Disk = BTreeMap<(u16, Bytes), Bytes>;
/// Sender, receiver and message.
type Letter = (NodeId, NodeId, Message);

#[derive(Default)]
pub(crate) struct Node {
    /// `None` while it is down.
    machine: Option<Machine<()>>,
    pub(crate) disk: Disk,
    pub(crate) storing: Option<Batch>,
    /// It reaches nobody.
    pub(crate) is_cut_off: bool,
    /// How far its clock is ahead.
    pub(crate) ahead: Duration,
}

/// Machines that hand each other messages.
pub(crate) struct Nodes {
    pub(crate) now: Duration,
    nodes: BTreeMap<NodeId, Node>,
    pub(crate) mail: VecDeque<Letter>,
    pub(crate) answer: Option<Result<Answer, Failure>>,
    pub(crate) notices: Vec<Notice>,
}

impl Nodes {
    pub(crate) fn start(names: &[&str]) -> Self {
        let nodes = names.iter().map(|name| (id(name), Node::default())).collect();
        let (now, mail, notices) = (Duration::from_secs(1_000_000), VecDeque::new(), Vec::new());
        let mut nodes = Self { now, nodes, mail, answer: None, notices };
        names.iter().for_each(|name| nodes.boot(name));
        nodes
    }

    pub(crate) fn boot(&mut self, name: &str) {
        let seed = u64::try_from(self.now.as_nanos()).expect("a short run") ^ u64::from(name.as_bytes()[0]);
        // Machines with similar seeds take the same ids.
        let seed = sim::Random::new(seed).bits();
        let node = self.node(name);
        let mut stored = Stored::default();
        for ((partition, key), value) in &node.disk {
            stored.add(*partition, key, value);
        }
        node.machine = Some(Machine::new(id(name), seed, stored).expect("no later format"));
    }

    pub(crate) fn crash(&mut self, name: &str) {
        let node = self.node(name);
        (node.machine, node.storing) = (None, None);
        self.mail.retain(|(from, to, _)| *from != id(name) && *to != id(name));
        self.reach(name, false);
    }

    pub(crate) fn node(&mut self, name: &str) -> &mut Node {
        self.nodes.get_mut(&id(name)).expect("one of the nodes")
    }

    /// All others notice whether a node can be reached, and it notices that of them.
    pub(crate) fn reach(&mut self, name: &str, is_reached: bool) {
        self.node(name).is_cut_off = !is_reached;
        let of = |node| if is_reached { Input::Reachable(node) } else { Input::Unreachable(node) };
        for other in self.nodes.keys().filter(|other| **other != id(name)).cloned().collect::<Vec<_>>() {
            self.input(&other, of(id(name)));
            self.input(&id(name), of(other));
        }
    }

    pub(crate) fn place(&mut self, names: &[&str], holders: &[&str]) {
        self.place_among(names, holders, &[]);
    }

    /// The `idle` nodes are members without a replica.
    pub(crate) fn place_among(&mut self, names: &[&str], holders: &[&str], idle: &[&str]) {
        let holders: Vec<NodeId> = holders.iter().map(|name| id(name)).collect();
        let of = |partition| if partition == key("first").partition() { holders.clone() } else { Vec::new() };
        for name in names {
            self.input(&id(name), Input::Place(Placement::new(of).among(idle.iter().map(|name| id(name)))));
        }
    }

    pub(crate) fn input(&mut self, to: &NodeId, input: Input<()>) {
        let node = self.nodes.get_mut(to).expect("one of the nodes");
        let Some(machine) = &mut node.machine else { return };
        for action in machine.handle(self.now + node.ahead, input) {
            match action {
                Action::Send { to: other, message } => self.mail.push_back((to.clone(), other, message)),
                Action::Commit(batch) => node.storing = Some(batch),
                Action::Reply((), outcome) => self.answer = Some(outcome),
                Action::Notice(notice) => self.notices.push(notice),
            }
        }
    }

    /// Delivers all messages and stores all batches, for this time.
    pub(crate) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 20 {
            self.now += Duration::from_millis(50);
            for name in self.nodes.keys().cloned().collect::<Vec<_>>() {
                self.input(&name, Input::Tick);
            }
            while self.deliver() || self.store() {}
        }
    }

    pub(crate) fn deliver(&mut self) -> bool {
        let Some((from, to, message)) = self.mail.pop_front() else { return false };
        if !self.nodes[&from].is_cut_off && !self.nodes[&to].is_cut_off {
            self.input(&to, Input::Message { from, message });
        }
        true
    }

    /// Goes on until such a message is sent, and takes it out of the mail.
    pub(crate) fn intercept(&mut self, is_meant: impl Fn(&Letter) -> bool) -> Letter {
        loop {
            if let Some(letter) = self.mail.iter().position(&is_meant).and_then(|at| self.mail.remove(at)) {
                return letter;
            }
            assert!(self.deliver() || self.store(), "no such message is sent");
        }
    }

    pub(crate) fn store(&mut self) -> bool {
        let storing = self.nodes.iter_mut().find_map(|(name, node)| {
            let Batch { dropped, entries } = node.storing.take()?;
            node.disk.retain(|(partition, _), _| !dropped.contains(partition));
            for (partition, key, value) in entries {
                match value {
                    Some(value) => drop(node.disk.insert((partition, key), value)),
                    None => drop(node.disk.remove(&(partition, key))),
                }
            }
            Some(name.clone())
        });
        storing.is_some_and(|name| {
            self.input(&name, Input::Committed(Ok(())));
            true
        })
    }

    pub(crate) fn ask(&mut self, at: &str, request: Request) -> Result<Answer, Failure> {
        self.answer = None;
        self.input(&id(at), Input::Request(request, ()));
        self.run(5);
        self.answer.take().expect("a request ends within five seconds")
    }

    pub(crate) fn values(&mut self, at: &str, field: &str) -> Vec<Bytes> {
        let read = Request::Read { what: Select::Key(key(field)), copies: Copies::Majority };
        let answer = self.ask(at, read);
        let Ok(Answer::Found(found)) = answer else { unreachable!("a quorum is there: {answer:?}") };
        found.entries[0].values.iter().map(|timed| timed.value.clone()).collect()
    }
}

pub(crate) fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a name")
}

/// Fields of a row lie in one partition.
pub(crate) fn key(field: &str) -> Key {
    Key::field("row", field).expect("a key")
}

/// Replaces nothing, and so need not read first.
pub(crate) fn set(field: &str, value: &'static str) -> Request {
    let (key, replaces) = (key(field), Some(Context::default()));
    Request::Set { key, value: value.into(), expires_in: None, replaces, copies: Copies::Majority }
}
