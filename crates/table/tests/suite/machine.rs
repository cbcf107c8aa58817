//! One machine that holds everything alone, with a disk that refuses when it is told to.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use netkernel::NodeId;
use table::Key;
use table::proto::{
    Action, Answer, Batch, Copies, Entry, Failure, Found, Input, LoadError, Machine, NotStored, Notice,
    Placement, Request, Select, Stored, VALUE_BYTES_MAX, change,
};

type Disk = BTreeMap<(u16, Bytes), Bytes>;

struct Node {
    machine: Machine<()>,
    disk: Disk,
    is_full: bool,
    now: Duration,
    notices: Vec<Notice>,
    last_batch: Batch,
}

impl Node {
    fn start(disk: Disk) -> Result<Self, LoadError> {
        let mut stored = Stored::default();
        for ((partition, key), value) in &disk {
            stored.add(*partition, key, value);
        }
        let id = NodeId::new("ash").expect("a name");
        let machine = Machine::new(id.clone(), 7, stored)?;
        let (now, notices, last_batch) = (Duration::from_secs(1), Vec::new(), Batch::default());
        let mut node = Self { machine, disk, is_full: false, now, notices, last_batch };
        node.input(Input::Place(Placement::new(|_| vec![id.clone()])));
        Ok(node)
    }

    /// Carries out all actions, and gives the answer if there is one.
    fn input(&mut self, input: Input<()>) -> Option<Result<Answer, Failure>> {
        let (mut inputs, mut answer) = (vec![input], None);
        while let Some(input) = inputs.pop() {
            for action in self.machine.handle(self.now, input) {
                match action {
                    Action::Commit(_) if self.is_full => inputs.push(Input::Committed(Err(NotStored))),
                    Action::Commit(batch) => {
                        self.store(&batch);
                        self.last_batch = batch;
                        inputs.push(Input::Committed(Ok(())));
                    }
                    Action::Reply((), outcome) => answer = Some(outcome),
                    Action::Notice(notice) => self.notices.push(notice),
                    Action::Send { to, message } => {
                        unreachable!("{message:?} to {to}, and there is no other node")
                    }
                }
            }
        }
        answer
    }

    fn store(&mut self, batch: &Batch) {
        self.disk.retain(|(partition, _), _| !batch.dropped.contains(partition));
        for (partition, key, value) in batch.entries.clone() {
            match value {
                Some(value) => drop(self.disk.insert((partition, key), value)),
                None => drop(self.disk.remove(&(partition, key))),
            }
        }
    }

    fn ask(&mut self, request: Request) -> Result<Answer, Failure> {
        self.input(Input::Request(request, ())).expect("a node that is alone answers at once")
    }

    fn set(&mut self, key: &str, value: &'static str) -> Result<Answer, Failure> {
        self.ask(set(key, value.into()))
    }

    fn values(&mut self, key: &str) -> Vec<Bytes> {
        let what = Select::Key(Key::row(key).expect("a key"));
        match self.ask(Request::Read { what, copies: Copies::Majority }) {
            Ok(Answer::Found(Found { entries, .. })) => values(&entries[0]),
            other => unreachable!("{other:?}"),
        }
    }
}

fn set(key: &str, value: Bytes) -> Request {
    let key = Key::row(key).expect("a key");
    Request::Set { key, value, expires_in: None, replaces: None, copies: Copies::Majority }
}

fn values(entry: &Entry) -> Vec<Bytes> {
    entry.values.iter().map(|timed| timed.value.clone()).collect()
}

#[test]
fn what_was_written_is_there_after_a_restart() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.set("ada", "countess").expect("it is stored");
    node.set("ada", "pioneer").expect("it is stored");
    node.set("bob", "builder").expect("it is stored");
    let what = Select::Key(Key::row("bob").expect("a key"));
    node.ask(Request::Remove { what, replaces: None, copies: Copies::Majority }).expect("it is removed");
    let mut node = Node::start(node.disk).expect("its own disk");
    assert_eq!((node.values("ada"), node.values("bob")), (vec![Bytes::from("pioneer")], vec![]));
    assert_eq!((node.machine.counts().keys, node.notices), (1, vec![]));
}

#[test]
fn a_full_disk_refuses_writes_and_reads_go_on() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.set("ada", "countess").expect("it is stored");
    node.is_full = true;
    assert_eq!(node.set("ada", "pioneer"), Err(Failure::NotStored));
    assert_eq!(node.values("ada"), ["countess"]);
    node.is_full = false;
    node.set("ada", "pioneer").expect("there is room again");
    assert_eq!(node.values("ada"), ["pioneer"]);
}

#[test]
fn after_a_refusal_removals_get_a_batch_without_values() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.set("ada", "countess").expect("it is stored");
    let what = Select::Key(Key::row("ada").expect("a key"));
    let remove = Request::Remove { what, replaces: None, copies: Copies::Majority };
    // The first is being stored while the others arrive.
    for request in [set("bob", "butcher".into()), set("carl", "cook".into()), remove] {
        node.machine.handle(node.now, Input::Request(request, ()));
    }
    let mut refuse = || node.machine.handle(node.now, Input::Committed(Err(NotStored)));
    let batches = [refuse(), refuse()].into_iter().flatten().filter_map(|action| match action {
        Action::Commit(batch) => Some(batch.entries.into_iter().filter(|(_, key, _)| !key.is_empty())),
        _ => None,
    });
    let has_values: Vec<Vec<bool>> =
        batches.map(|batch| batch.map(|(.., value)| value.is_some()).collect()).collect();
    assert_eq!(has_values, [[true], [false]]);
}

#[test]
fn a_changed_byte_is_found_wherever_it_is() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.set("ada", "countess").expect("it is stored");
    let partition = Key::row("ada").expect("a key").partition();
    let entries: Vec<_> = node.disk.iter().filter(|((of, _), _)| *of == partition).collect();
    for (key, value) in entries {
        for at in 0..value.len() {
            let (mut disk, mut value) = (node.disk.clone(), value.to_vec());
            value[at] ^= 1;
            disk.insert(key.clone(), value.into());
            let mut damaged = Node::start(disk).expect("no later format");
            assert_eq!(damaged.notices, [Notice::Damaged { partition }], "byte {at} of {key:?}");
            assert_eq!(damaged.values("ada"), [""; 0]);
        }
    }
}

#[test]
fn values_that_are_too_large_are_refused() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.ask(set("ada", vec![0; VALUE_BYTES_MAX].into())).expect("the largest value");
    let bytes = VALUE_BYTES_MAX + 1;
    assert_eq!(node.ask(set("ada", vec![0; bytes].into())), Err(Failure::TooLarge { bytes }));
}

#[test]
fn writers_that_did_not_see_each_other_are_both_kept() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    let key = Key::row("ada").expect("a key");
    for value in ["countess", "pioneer"] {
        let (value, replaces) = (value.into(), Some(table::proto::Context::default()));
        let (key, copies) = (key.clone(), Copies::Majority);
        node.ask(Request::Set { key, value, expires_in: None, replaces, copies }).expect("it is stored");
    }
    assert_eq!(node.values("ada"), ["countess", "pioneer"]);
    let changed =
        node.last_batch.entries.iter().find_map(|(_, key, record)| change(key, record.as_ref(), node.now));
    assert_eq!(changed.map(|entry| values(&entry)), Some(vec!["countess".into(), "pioneer".into()]));
}

#[test]
fn values_expire_also_while_the_node_is_down() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    let mut request = set("ada", "countess".into());
    if let Request::Set { expires_in, .. } = &mut request {
        *expires_in = Some(Duration::from_secs(60));
    }
    node.ask(request).expect("it is stored");
    assert_eq!(node.values("ada"), ["countess"]);
    let mut node = Node::start(node.disk).expect("its own disk");
    node.now += Duration::from_secs(61);
    assert_eq!(node.values("ada"), [""; 0]);
    node.input(Input::Tick);
    assert_eq!(node.machine.counts().keys, 0);
}

#[test]
fn a_value_may_be_kept_for_the_longest_time_there_is() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    let mut request = set("ada", "countess".into());
    if let Request::Set { expires_in, .. } = &mut request {
        *expires_in = Some(Duration::MAX);
    }
    node.ask(request).expect("it is stored");
    assert_eq!(node.values("ada"), ["countess"]);
}

#[test]
fn a_later_token_shuts_out_an_earlier_one() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    let key = Key::row("billing").expect("a key");
    let claim = |token| Request::Claim { key: key.clone(), token };
    let put = |token, count, value: &'static str| Request::Put {
        key: key.clone(),
        token,
        count: count + 1,
        value: Some(value.into()),
    };
    let count_of = |answer| match answer {
        Ok(Answer::Claimed(claimed)) => (claimed.value, claimed.count),
        other => unreachable!("{other:?}"),
    };
    let (nothing, first) = count_of(node.ask(claim(1)));
    node.ask(put(1, first, "one")).expect("nobody else has claimed it");
    let (one, second) = count_of(node.ask(claim(2)));
    assert_eq!((nothing, one), (None, Some("one".into())));
    assert_eq!(node.ask(put(1, first + 1, "late")), Err(Failure::Fenced { token: 2 }));
    assert_eq!(node.set("billing", "without a token"), Err(Failure::Fenced { token: 2 }));
    node.ask(put(2, second, "two")).expect("it has the latest token");
    assert_eq!(node.values("billing"), ["two"]);
}

#[test]
fn removals_do_not_pile_up_behind_a_stalled_disk_and_reads_go_on() {
    let mut node = Node::start(Disk::new()).expect("an empty disk");
    node.set("ada", "countess").expect("it is stored");
    let mut is_busy = |request| {
        let actions = node.machine.handle(node.now, Input::Request(request, ()));
        actions.iter().any(|action| matches!(action, Action::Reply((), Err(Failure::Busy))))
    };
    // No commit ends from here on. Values take all of the room but a kilobyte.
    let large = Bytes::from(vec![0; 1 << 20]);
    for len in [1 << 20, 1 << 15, 1 << 10] {
        assert!((0..100).any(|_| is_busy(set("bob", large.slice(..len)))));
    }
    let what = Select::Key(Key::row("ada").expect("a key"));
    let remove = || Request::Remove { what: what.clone(), replaces: None, copies: Copies::Majority };
    assert!((0..100).any(|_| is_busy(remove())));
    assert_eq!(node.values("ada"), [Bytes::from("countess")]);
}
