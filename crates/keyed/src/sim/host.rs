//! A node: its machine, and the servers of its keys.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use netcore::NodeId;
use sim::cores::{Link, id, ix};

use super::oracle::{CallId, Done, decode, encode};
use super::world::{Happening, Ix, World};
use super::{Scenario, Story};
use crate::key::Key;
use crate::proto::{Action, Answer, Input, Limits, Machine, Request, Rules, State};

pub(super) struct Host {
    pub(super) run: u64,
    pub(super) machine: Machine<CallId, Reply>,
    /// The version of its latest membership update.
    pub(super) version: u64,
    servers: BTreeMap<Key, Server>,
    /// Requests in flight, with their receivers.
    pub(super) requests: BTreeMap<u64, (Ix, Request)>,
}

/// Where an answer goes: over the session on which the request arrived.
#[derive(Debug)]
pub(super) struct Reply {
    to: Ix,
    request: u64,
    link: Link,
}

/// A message on a session.
pub(super) enum Parcel {
    Request(u64, Request),
    Answer(u64, Answer),
    Message(CallId),
}

#[derive(Default)]
struct Server {
    done: Done,
    queue: VecDeque<CallId>,
    is_draining: bool,
    is_busy: bool,
}

impl Host {
    pub(super) fn new(id: NodeId, run: u64, scenario: Scenario) -> Self {
        // A run is too short for many partitions to outlast the default.
        let patience = match scenario.story {
            Story::Opinions => Duration::from_secs(2),
            Story::Changes | Story::Crashes => Limits::default().patience,
        };
        let limits = Limits { patience, moves: 4, list: 3, ..Limits::default() };
        let machine = Machine::with_rules(id, run, limits, Rules::without(scenario.without));
        Self { run, machine, version: 0, servers: BTreeMap::new(), requests: BTreeMap::new() }
    }

    /// Whether it is settled, and has only servers of keys that match the predicate.
    pub(super) fn has_only(&self, is_right: impl Fn(&Key) -> bool) -> bool {
        self.machine.is_settled()
            && self.machine.key_count() == self.servers.len()
            && self.servers.keys().all(is_right)
    }
}

impl World {
    /// Passes an input to a node's machine, and executes its actions.
    pub(super) fn input(&mut self, node: Ix, input: Input<CallId, Reply>) {
        self.env.trace(|| format!("n{node} {input:?}"));
        let now = Duration::from_micros(self.env.now);
        let Some(host) = &mut self.hosts[node] else { return };
        let actions = host.machine.handle(now, input);
        // While all nodes are connected, no key may start because of the timeout.
        if self.scenario.story == Story::Opinions {
            host.machine.given_up_on().for_each(|other| self.oracle.suspects(node, ix(other)));
        }
        for action in actions {
            self.env.trace(|| format!("n{node}   → {action:?}"));
            self.act(node, action);
        }
    }

    pub(super) fn act(&mut self, node: Ix, action: Action<CallId, Reply>) {
        match action {
            Action::Request { to, request } => self.request(node, ix(&to), request),
            Action::Answer(Reply { to, request, link }, answer) => {
                if self.network.link(node, to) == link
                    && !self.send(node, to, Parcel::Answer(request, answer))
                {
                    self.fail(to, request);
                }
            }
            Action::Start(key, state) => self.start(node, key, decode(&state)),
            Action::Deliver(key, call) => self.deliver(node, &key, call),
            Action::Drain(key) => match self.server(node, &key) {
                Some(server) => {
                    server.is_draining = true;
                    self.work(node, &key);
                }
                None => self.input(node, Input::Ended(key, State::new())),
            },
            Action::Merge(key, state) => self.merge(node, key, decode(&state)),
            Action::Redirect(call, to) => self.retry(call, to.as_ref().map(ix)),
            Action::Refuse(call) => self.oracle.violated(format!("call {call} found no room")),
            Action::Unagreed(_) => self.report.unagreed += 1,
            Action::Lost(_) | Action::NodeLost(_) => {}
        }
    }

    fn request(&mut self, node: Ix, to: Ix, request: Request) {
        self.report.requests += 1;
        let number = self.env.number();
        let Some(host) = &mut self.hosts[node] else { return };
        host.requests.insert(number, (to, request.clone()));
        if !self.send(node, to, Parcel::Request(number, request)) {
            self.fail(node, number);
        }
    }

    /// A node's request fails without an answer.
    fn fail(&mut self, node: Ix, request: u64) {
        if let Some(run) = self.hosts[node].as_ref().map(|host| host.run) {
            self.env.after(200, Happening::Failure { node, run, request });
        }
    }

    pub(super) fn arrive(&mut self, from: Ix, to: Ix, link: Link, parcel: Parcel) {
        match parcel {
            Parcel::Request(number, request) => {
                let reply = Reply { to: from, request: number, link };
                self.input(to, Input::Request { from: id(from), request, reply });
            }
            Parcel::Answer(number, answer) => {
                let asked = self.hosts[to].as_mut().and_then(|host| host.requests.remove(&number));
                if let Some((_, request)) = asked {
                    self.input(to, Input::Answer { from: id(from), request, answer: Some(answer) });
                }
            }
            Parcel::Message(call) => {
                if self.call(call).is_open() {
                    let key = self.call(call).key.clone();
                    self.input(to, Input::Message(key, call));
                }
            }
        }
    }

    fn server(&mut self, node: Ix, key: &Key) -> Option<&mut Server> {
        self.hosts[node].as_mut()?.servers.get_mut(key)
    }

    fn start(&mut self, node: Ix, key: Key, done: Done) {
        self.oracle.started(&key, node, &done);
        let kind = if done.is_empty() { &mut self.report.begun } else { &mut self.report.moved };
        *kind += 1;
        if let Some(host) = &mut self.hosts[node] {
            host.servers.insert(key, Server { done, ..Server::default() });
        }
    }

    fn deliver(&mut self, node: Ix, key: &Key, call: CallId) {
        if self.server(node, key).is_none() {
            self.start(node, key.clone(), Done::new());
            let waited_us = self.env.now - self.call(call).begun_us;
            self.report.first_waits_us.push(waited_us);
        }
        let Some(server) = self.server(node, key) else { return };
        if server.is_draining {
            return self.oracle.violated(format!("{key} gets a message while it ends"));
        }
        server.queue.push_back(call);
        self.work(node, key);
    }

    fn merge(&mut self, node: Ix, key: Key, other: Done) {
        self.report.merges += 1;
        match self.server(node, &key) {
            Some(server) => {
                server.done.extend(&other);
                self.oracle.merged(&key, node, &other);
            }
            None => self.start(node, key, other),
        }
    }

    /// Schedules a server's next message, or its exit.
    fn work(&mut self, node: Ix, key: &Key) {
        let takes_us = self.env.random.below(300);
        let Some(host) = &mut self.hosts[node] else { return };
        let run = host.run;
        let Some(server) = host.servers.get_mut(key).filter(|server| !server.is_busy) else { return };
        if !server.queue.is_empty() || server.is_draining {
            server.is_busy = true;
            self.env.after(takes_us, Happening::Handled { node, run, key: key.clone() });
        }
    }

    pub(super) fn handled(&mut self, node: Ix, key: &Key) {
        let is_last = self.env.random.one_in(SERVERS_END);
        let Some(server) = self.server(node, key) else { return };
        server.is_busy = false;
        if let Some(call) = server.queue.pop_front() {
            server.done.insert(call);
            self.oracle.handled(key, node, call);
            self.answer(call);
            if is_last {
                self.oracle.ended(key, node);
                self.remove(node, key);
                self.input(node, Input::Ended(key.clone(), State::new()));
            } else {
                self.work(node, key);
            }
        } else if server.is_draining {
            let state = encode(&server.done);
            self.oracle.yielded(key, node);
            self.remove(node, key);
            self.input(node, Input::Ended(key.clone(), state));
        }
    }

    /// A server has ended, and its queued calls are retried.
    fn remove(&mut self, node: Ix, key: &Key) {
        let server = self.hosts[node].as_mut().and_then(|host| host.servers.remove(key));
        for call in server.into_iter().flat_map(|server| server.queue) {
            self.retry(call, None);
        }
    }
}

/// A server stops after one in this many messages.
const SERVERS_END: u64 = 60;
