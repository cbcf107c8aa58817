//! The checker of collections.

use clusterluck::sim::history::{Operation, Outcome, Promise};
use stories::collections::check::{Ask, Op, Seen, Shelves};
use stories::collections::shelf::{End, Step, Turn};

/// A correct history of one key, one operation after the other. Turn 3 has an unknown outcome, and turn 4 is refused.
fn history() -> Vec<Op> {
    let with_steps = |id, steps: &[Step]| Turn { id, steps: steps.to_vec(), end: End::Commit };
    let turn = |id, steps: &[Step]| Ask::Turn(with_steps(id, steps));
    let [reply, events] =
        [Seen::Reply, Seen::Events].map(|seen| move |numbers: &[u64]| Outcome::Done(seen(numbers.to_vec())));
    let rows = |rows: &[(u64, u64)]| Outcome::Done(Seen::Rows(rows.to_vec()));
    let steps = [
        (Ask::Open(with_steps(1, &[Step::Push, Step::Insert(5)])), reply(&[0, 0, 1, 1, 1])),
        (
            turn(2, &[Step::Push, Step::Insert(6), Step::ToggleLabel(3), Step::Get(5)]),
            reply(&[1, 1, 1, 1, 2, 2]),
        ),
        (Ask::Map, rows(&[(5, 1), (6, 2)])),
        (Ask::Log, rows(&[(0, 1), (1, 2)])),
        (Ask::Index(0), rows(&[(3, 0), (3, 1), (12, 0)])),
        (Ask::Follow(7), Outcome::Done(Seen::Entry(0, 1))),
        (turn(3, &[Step::ClearLog, Step::Push]), Outcome::Unknown),
        (turn(4, &[Step::Push]), Outcome::Refused),
        (Ask::Follow(7), Outcome::Done(Seen::Gap(2))),
        (Ask::Follow(7), Outcome::Done(Seen::Entry(2, 3))),
        (Ask::Follow(7), Outcome::Done(Seen::End)),
        (Ask::Read(8), events(&[1, 2, 3])),
        (Ask::Read(8), Outcome::Done(Seen::End)),
        (Ask::Consume("steady"), events(&[1, 2, 3])),
        (Ask::Consume("flaky"), events(&[1])),
        (Ask::Consume("flaky"), events(&[1, 2, 3])),
        (Ask::Audit, events(&[1, 2, 3])),
        (Ask::Open(with_steps(5, &[])), Outcome::Done(Seen::Exists(true))),
        (turn(6, &[]), Outcome::Refused),
        (Ask::IndexWithStates, rows(&[(3, 3), (12, 3)])),
        (Ask::State, rows(&[(0, 3)])),
        (Ask::CountOfMap, Outcome::Done(Seen::Count(2))),
    ];
    let operation = |(position, (ask, outcome)): (u64, _)| {
        let mut operation = Operation::begun(ask, 2 * position);
        if outcome != Outcome::Unknown {
            (operation.outcome, operation.ended) = (outcome, 2 * position + 1);
        }
        operation
    };
    (0..).zip(steps).map(operation).collect()
}

#[test]
fn the_checker_of_collections_finds_each_broken_promise() {
    use Seen::{Count, End, Entry, Events, Exists, Gap, Reply, Rows};

    assert_eq!(Shelves::check(&history()), Ok(()));
    for (index, seen, rule, fault) in [
        (1, Reply(vec![1, 1, 1, 2, 2]), "wrong reply", "a turn misses a row"),
        (2, Rows(vec![(5, 1)]), "wrong map", "a row is lost"),
        (2, Rows(vec![(5, 2), (6, 2)]), "wrong map", "a value is wrong"),
        (2, Rows(vec![(6, 2), (5, 1)]), "wrong map", "rows are out of order"),
        (3, Rows(vec![(0, 1), (1, 2), (2, 3)]), "wrong log", "an entry is there before its turn"),
        (3, Rows(vec![(0, 1), (0, 1), (1, 2)]), "wrong log", "an entry is there twice"),
        (4, Rows(vec![(3, 0), (11, 0), (12, 0)]), "wrong index", "an old row stays"),
        (4, Rows(vec![(12, 0)]), "wrong index", "a row is missing"),
        (4, Rows(vec![(3, 1), (3, 0), (12, 0)]), "wrong index", "shards are merged out of order"),
        (5, Entry(1, 2), "follower misled", "an entry is skipped"),
        (5, Entry(0, 4), "follower misled", "an entry was never committed"),
        (5, Gap(2), "follower misled", "nothing was dropped yet"),
        (8, Entry(0, 1), "follower misled", "an entry comes twice"),
        (8, End, "follower misled", "an entry never comes"),
        (11, Events(vec![1, 3]), "reader misled", "an event is skipped"),
        (11, Events(vec![1, 1, 2, 3]), "reader misled", "an event comes twice"),
        (11, Events(vec![1]), "reader misled", "an event never comes"),
        (13, Events(vec![2, 3]), "consumer misled", "an event is skipped"),
        (13, Events(vec![1, 3, 2]), "consumer misled", "events are out of order"),
        (13, Events(vec![1, 2]), "consumer misses events", "an event never comes"),
        (16, Events(vec![1, 3]), "acknowledged turn lost", "the stream lacks an event"),
        (16, Events(vec![1, 2, 2, 3]), "stray event", "the stream has an event twice"),
        (16, Events(vec![2, 1, 3]), "turns out of order", "the stream is out of order"),
        (16, Events(vec![1, 2, 3, 4]), "failed turn took effect", "a refused turn has an event"),
        (16, Events(vec![1, 2, 3, 5]), "failed turn took effect", "a rejected constructor has an event"),
        (18, Exists(false), "wrong rejection", "a key that exists is not found"),
        (19, Rows(vec![(3, 1), (12, 3)]), "wrong state", "a state is older than its entry"),
        (19, Rows(vec![(12, 3)]), "wrong state", "an entry is missing"),
        (20, Rows(vec![]), "wrong scan", "a key is missing"),
        (20, Rows(vec![(0, 1)]), "wrong scan", "a state is stale"),
        (21, Count(1), "wrong count", "a row is not counted"),
        (21, Count(3), "wrong count", "a row is counted twice"),
    ] {
        let mut operations = history();
        operations[index].outcome = Outcome::Done(seen);
        assert_eq!(Shelves::check(&operations).map_err(|violation| violation.rule), Err(rule), "{fault}");
    }
}

#[test]
fn the_checker_of_collections_finds_a_key_that_was_not_created_or_was_created_twice() {
    for index in [0, 1] {
        let mut operations = history();
        operations[index].input = match operations[index].input.clone() {
            Ask::Open(turn) => Ask::Turn(turn),
            Ask::Turn(turn) => Ask::Open(turn),
            other => panic!("{other:?} is no turn"),
        };
        assert_eq!(Shelves::check(&operations).map_err(|violation| violation.rule), Err("wrong creation"));
    }
}
