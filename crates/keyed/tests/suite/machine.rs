//! What the machine does, by hand: three of them, servers that keep what they are told, and requests that get lost.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyed::proto::{Action, Answer, Input, Limits, Machine, Request, Rule, State, TICK};
use keyed::{Key, Members, Placement, PlacementId};
use netkernel::NodeId;

/// Who asked, and what.
type Reply = (NodeId, Request);

/// One member owns every key.
struct Sole(NodeId);

impl Placement for Sole {
    fn id(&self) -> PlacementId {
        PlacementId([self.0.as_str().as_bytes()[0]; 32])
    }

    fn owner(&self, _name: &str) -> Option<&NodeId> {
        Some(&self.0)
    }

    fn includes(&self, node: &NodeId) -> bool {
        *node == self.0
    }
}

/// Machines `a`, `b` and `c`, and their servers' states.
struct Cluster {
    now: Duration,
    machines: BTreeMap<NodeId, Machine<&'static str, Reply>>,
    servers: BTreeMap<(NodeId, Key), String>,
    mail: VecDeque<(NodeId, Input<&'static str, Reply>)>,
    /// What became of messages that no server got.
    sent_on: Vec<(&'static str, Option<NodeId>)>,
    refused: Vec<&'static str>,
    /// Requests that get no answer.
    is_lost: fn(&Request) -> bool,
}

impl Cluster {
    fn new(limits: Limits) -> Self {
        Self::of(|name| Machine::new(name, 1, limits))
    }

    /// Machines that do not keep this rule.
    fn without(rule: Rule) -> Self {
        Self::of(|name| Machine::without(name, 1, Limits::default(), rule))
    }

    fn of(machine: impl Fn(NodeId) -> Machine<&'static str, Reply>) -> Self {
        let machine = |name| (id(name), machine(id(name)));
        Self {
            now: Duration::ZERO,
            machines: ALL.map(machine).into(),
            servers: BTreeMap::new(),
            mail: VecDeque::new(),
            sent_on: Vec::new(),
            refused: Vec::new(),
            is_lost: |_| false,
        }
    }

    /// Lets these machines learn that all keys belong to one.
    fn place(&mut self, owner: &str, at: &[&str]) {
        self.place_among(&ALL, owner, at);
    }

    /// The same, where only some are members.
    fn place_among(&mut self, members: &[&str], owner: &str, at: &[&str]) {
        for node in at {
            let present = members.iter().map(|member| id(member)).collect();
            let members = Members { placement: Arc::new(Sole(id(owner))), present };
            self.put(node, Input::Members(members));
        }
        self.settle();
    }

    fn say(&mut self, node: &str, key: &Key, message: &'static str) {
        self.put(node, Input::Message(key.clone(), message));
        self.settle();
    }

    /// The key's server ends for good.
    fn end(&mut self, node: &str, key: &Key) {
        self.servers.remove(&(id(node), key.clone())).unwrap();
        self.put(node, Input::Ended(key.clone(), State::new()));
        self.settle();
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        for node in ALL {
            self.put(node, Input::Tick);
        }
        self.settle();
    }

    fn put(&mut self, node: &str, input: Input<&'static str, Reply>) {
        self.mail.push_back((id(node), input));
    }

    /// Delivers until there is nothing more to deliver.
    fn settle(&mut self) {
        while let Some((node, input)) = self.mail.pop_front() {
            let machine = self.machines.get_mut(&node);
            for action in machine.map_or_default(|machine| machine.handle(self.now, input)) {
                self.act(&node, action);
            }
        }
    }

    fn act(&mut self, node: &NodeId, action: Action<&'static str, Reply>) {
        let server = |key: Key| (node.clone(), key);
        match action {
            Action::Request { to, request } if (self.is_lost)(&request) => {
                self.mail.push_back((node.clone(), Input::Answer { from: to, request, answer: None }));
            }
            Action::Request { to, request } => {
                let reply = (node.clone(), request.clone());
                self.mail.push_back((to, Input::Request { from: node.clone(), request, reply }));
            }
            Action::Answer((to, request), answer) => {
                let answer = Some(answer);
                self.mail.push_back((to, Input::Answer { from: node.clone(), request, answer }));
            }
            Action::Start(key, state) => {
                let state = String::from_utf8(state.to_vec()).unwrap();
                assert_eq!(self.servers.insert(server(key), state), None);
            }
            Action::Deliver(key, message) => self.servers.entry(server(key)).or_default().push_str(message),
            Action::Drain(key) => {
                let state = self.servers.remove(&server(key.clone())).unwrap_or_default();
                self.mail.push_back((node.clone(), Input::Ended(key, state.into())));
            }
            Action::Merge(key, state) => {
                let other = String::from_utf8(state.to_vec()).unwrap();
                self.servers.entry(server(key)).or_default().push_str(&other);
            }
            Action::Redirect(message, to) => self.sent_on.push((message, to)),
            Action::Refuse(message) => self.refused.push(message),
            Action::Unagreed(_) | Action::Lost(_) | Action::NodeLost(_) => {}
        }
    }

    fn at(&self, node: &str, key: &Key) -> Option<&str> {
        self.servers.get(&(id(node), key.clone())).map(String::as_str)
    }
}

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn key(name: &str) -> Key {
    Key::new("carts", name).unwrap()
}

const ALL: [&str; 3] = ["a", "b", "c"];

#[test]
fn a_key_moves_to_its_owner_with_all_it_has_been_told() {
    let (mut cluster, cart) = (Cluster::new(Limits::default()), key("user:42"));
    cluster.place("a", &ALL);
    cluster.say("a", &cart, "x");
    cluster.place("b", &["a", "b"]);
    // c has not seen the new placement, and may hold the key for all that b knows.
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (Some("x"), None));
    cluster.say("b", &cart, "y");
    assert_eq!(cluster.sent_on, [("y", Some(id("a")))], "callers are sent to the holder meanwhile");
    cluster.say("a", &cart, "y");
    cluster.place("b", &["c"]);
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (None, Some("xy")));
    cluster.say("a", &cart, "z");
    assert_eq!(cluster.sent_on[1..], [("z", Some(id("b")))]);
    assert!(cluster.machines.values().all(|machine| machine.is_settled() && machine.counts().copies == 0));
}

/// a's copy is not dropped before the key ends at b and gets its third owner. Gives what its server there knows.
fn ended_with_a_copy_left(mut cluster: Cluster) -> Option<String> {
    let cart = key("user:42");
    cluster.place("a", &ALL);
    cluster.say("a", &cart, "x");
    cluster.is_lost = |request| matches!(request, Request::Received(_));
    cluster.place("b", &ALL);
    assert_eq!(cluster.at("b", &cart), Some("x"));
    cluster.end("b", &cart);
    cluster.place("c", &ALL);
    cluster.is_lost = |_| false;
    cluster.pass(Duration::from_millis(10));
    cluster.pass(Duration::from_millis(10));
    cluster.say("c", &cart, "y");
    let known = cluster.at("c", &cart).map(str::to_owned);
    cluster.end("c", &cart);
    cluster.pass(Duration::from_millis(10));
    assert!(cluster.machines.values().all(|machine| machine.counts() == Default::default()));
    known
}

#[test]
fn a_key_that_has_ended_does_not_come_back_from_a_copy() {
    assert_eq!(ended_with_a_copy_left(Cluster::new(Limits::default())).as_deref(), Some("y"));
    assert_eq!(ended_with_a_copy_left(Cluster::without(Rule::EndedIsKnown)).as_deref(), Some("xy"));
}

/// a is removed and added again, and never hears of it. Meanwhile b, which had told a that it holds nothing, has begun to
/// serve the key. Gives what a's server knows after a message for a, when only c knows that a is a member again.
fn begun_behind_its_back(cluster: &mut Cluster) -> Option<String> {
    let cart = key("user:42");
    cluster.place("a", &["a", "b"]);
    cluster.place_among(&["b", "c"], "b", &["b", "c"]);
    cluster.say("b", &cart, "x");
    assert_eq!(cluster.at("b", &cart), Some("x"));
    cluster.place("a", &["c"]);
    cluster.say("a", &cart, "y");
    cluster.at("a", &cart).map(str::to_owned)
}

#[test]
fn a_member_learns_from_others_that_an_answer_is_void() {
    let mut cluster = Cluster::new(Limits::default());
    assert_eq!(begun_behind_its_back(&mut cluster), None, "c knows that b has seen another placement");
    cluster.place("a", &["b"]);
    assert_eq!(cluster.at("a", &key("user:42")), Some("xy"));
    for rule in [Rule::LaterEpochsVoid, Rule::EpochsSpread] {
        let runs_twice = begun_behind_its_back(&mut Cluster::without(rule));
        assert_eq!(runs_twice.as_deref(), Some("y"), "nothing fails without {rule:?}");
    }
}

#[test]
fn many_keys_are_listed_and_moved_in_parts() {
    let mut cluster = Cluster::new(Limits { list: 3, moves: 2, ..Limits::default() });
    cluster.place("a", &ALL);
    let keys: Vec<Key> = (0..50).map(|number| key(&number.to_string())).collect();
    keys.iter().for_each(|key| cluster.say("a", key, "x"));
    cluster.place("b", &ALL);
    assert!(keys.iter().all(|key| cluster.at("b", key) == Some("x")));
}

#[test]
fn a_key_starts_in_the_end_though_members_do_not_agree() {
    let limits = Limits::default();
    let (mut cluster, cart) = (Cluster::new(limits), key("user:42"));
    cluster.place("a", &["a", "b"]);
    cluster.say("a", &cart, "x");
    cluster.pass(limits.patience - Duration::from_secs(1));
    assert_eq!(cluster.at("a", &cart), None);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.at("a", &cart), Some("x"));
}

/// Its holder is busy with what it has accepted, and meanwhile the members change.
#[test]
fn a_key_that_is_long_on_its_way_is_not_begun_beside_its_holder() {
    let (mut cluster, cart) = (Cluster::new(Limits::default()), key("user:42"));
    cluster.place("a", &ALL);
    cluster.say("a", &cart, "x");
    cluster.is_lost = |request| matches!(request, Request::Take(_));
    cluster.place("b", &ALL);
    cluster.say("b", &cart, "y");
    cluster.pass(Limits::default().patience);
    cluster.place_among(&["a", "b"], "b", &["a", "b"]);
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (Some("x"), None));
    cluster.is_lost = |_| false;
    cluster.pass(TICK);
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (None, Some("xy")));
}

/// One broken link does not keep keys from members that all others can reach.
#[test]
fn keys_move_and_start_in_the_end_though_a_member_does_not_answer() {
    let limits = Limits::default();
    let (mut cluster, cart) = (Cluster::new(limits), key("user:42"));
    cluster.place("a", &ALL);
    cluster.say("a", &cart, "x");
    // c never learns of this placement, and so does not answer.
    cluster.place("b", &["a", "b"]);
    cluster.pass(limits.patience - TICK);
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (Some("x"), None));
    cluster.pass(TICK);
    assert_eq!((cluster.at("a", &cart), cluster.at("b", &cart)), (None, Some("x")));
    // New keys do not wait for as long again.
    cluster.say("b", &key("user:43"), "y");
    assert_eq!(cluster.at("b", &key("user:43")), Some("y"));
}

#[test]
fn callers_of_a_key_too_many_are_refused() {
    let mut cluster = Cluster::new(Limits { keys: 1, ..Limits::default() });
    cluster.place("a", &ALL);
    for (name, message) in [("one", "x"), ("two", "y"), ("one", "z")] {
        cluster.say("a", &key(name), message);
    }
    assert_eq!((cluster.at("a", &key("one")), &cluster.refused[..]), (Some("xz"), &["y"][..]));
}

/// The first news may say that it owns keys.
#[test]
fn a_node_that_knows_no_member_yet_does_not_leave() {
    let mut cluster = Cluster::new(Limits::default());
    assert!(!cluster.machines[&id("b")].may_leave());
    cluster.place("a", &["a", "b", "c"]);
    assert!(cluster.machines[&id("b")].may_leave());
    assert!(!cluster.machines[&id("a")].may_leave());
}

#[test]
fn nonsense_from_other_members_changes_nothing() {
    let (mut cluster, cart) = (Cluster::new(Limits::default()), key("user:42"));
    cluster.place("a", &ALL);
    cluster.say("a", &cart, "x");
    let (stranger, other) = (id("stranger"), key("nobody's"));
    for request in [Request::Take(other), Request::TakeCopy(cart.clone()), Request::Received(cart.clone())] {
        let reply = (stranger.clone(), request.clone());
        cluster.put("a", Input::Request { from: stranger.clone(), request, reply });
    }
    let (request, answer) = (Request::Received(cart.clone()), Some(Answer::State(State::from_static(b"y"))));
    cluster.put("a", Input::Answer { from: stranger, request, answer });
    cluster.settle();
    assert_eq!(cluster.at("a", &cart), Some("x"));
}
