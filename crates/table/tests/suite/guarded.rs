//! A guarded key on three nodes, one of which loses its disk.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use netkernel::NodeId;
use table::Key;
use table::proto::{Action, Answer, Failure, Input, Machine, Placement, Request, Stored};

const NODES: [&str; 3] = ["ash", "birch", "cedar"];

/// Machines with disks that work, and a network that loses all messages of some nodes.
struct Nodes {
    machines: BTreeMap<NodeId, Machine<()>>,
    cut_off: Option<NodeId>,
    now: Duration,
}

fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a name")
}

fn key() -> Key {
    Key::row("billing").expect("a key")
}

impl Nodes {
    /// Starts a node with an empty disk.
    fn start(&mut self, name: &str, copy: u64) {
        let machine = Machine::new(id(name), copy, Stored::default()).expect("an empty disk");
        self.machines.insert(id(name), machine);
        let held = key().partition();
        let holders = |partition| if partition == held { NODES.map(id).to_vec() } else { Vec::new() };
        self.input(name, Input::Place(Placement::new(holders)));
    }

    /// Gives an input to a node, and carries out all that follows.
    fn input(&mut self, name: &str, input: Input<()>) -> Option<Result<Answer, Failure>> {
        let (mut inputs, mut answer) = (VecDeque::from([(id(name), input)]), None);
        while let Some((at, input)) = inputs.pop_front() {
            let Some(machine) = self.machines.get_mut(&at) else { continue };
            for action in machine.handle(self.now, input) {
                match action {
                    Action::Commit(_) => inputs.push_back((at.clone(), Input::Committed(Ok(())))),
                    Action::Send { to, message } => {
                        if self.cut_off.as_ref().is_none_or(|cut_off| ![&at, &to].contains(&cut_off)) {
                            inputs.push_back((to, Input::Message { from: at.clone(), message }));
                        }
                    }
                    Action::Reply((), outcome) => answer = Some(outcome),
                    Action::Notice(notice) => unreachable!("{notice:?}"),
                }
            }
        }
        answer
    }

    /// Cuts one node off from the others, or none, and lets them compare their copies for a second.
    fn cut_off(&mut self, cut_off: Option<&str>) {
        self.cut_off = cut_off.map(id);
        for (one, other) in NODES.iter().flat_map(|one| NODES.map(|other| (*one, other))) {
            if one != other {
                let is_cut = [one, other].map(Some).contains(&cut_off);
                let session = if is_cut { Input::Unreachable } else { Input::Reachable };
                self.input(one, session(id(other)));
            }
        }
        for _ in 0..100 {
            self.now += Duration::from_millis(10);
            NODES.iter().for_each(|name| drop(self.input(name, Input::Tick)));
        }
    }

    fn ask(&mut self, name: &str, request: Request) -> Result<Answer, Failure> {
        self.input(name, Input::Request(request, ())).expect("an answer at once")
    }

    fn claim(&mut self, name: &str, token: u64) -> Result<u64, Failure> {
        match self.ask(name, Request::Claim { key: key(), token })? {
            Answer::Claimed(claimed) => Ok(claimed.count),
            other => unreachable!("{other:?}"),
        }
    }
}

/// The later token was shown to two of three. One of these forgets it, and the other cannot be asked.
#[test]
fn a_replica_that_lost_its_disk_does_not_help_an_earlier_token() {
    let mut nodes = Nodes { machines: BTreeMap::new(), cut_off: None, now: Duration::from_secs(1) };
    (1..).zip(NODES).for_each(|(copy, name)| nodes.start(name, copy));
    nodes.cut_off(None);
    let count = nodes.claim("cedar", 1).expect("nobody has claimed it");

    nodes.cut_off(Some("cedar"));
    nodes.claim("ash", 2).expect("two of three are a majority");

    nodes.cut_off = Some(id("ash"));
    nodes.start("birch", 4);
    nodes.cut_off(Some("ash"));
    let late = |count| Request::Put { key: key(), token: 1, count, value: Some("late".into()) };
    assert_eq!(nodes.ask("cedar", late(count + 1)), Err(Failure::Unsure { stored: 1, wanted: 2 }));
    assert_eq!(nodes.ask("birch", late(count + 2)), Err(Failure::Starting));

    nodes.cut_off(None);
    assert_eq!(nodes.claim("cedar", 1), Err(Failure::Fenced { token: 2 }));
    nodes.claim("birch", 2).expect("it has caught up");
}
