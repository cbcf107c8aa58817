//! The checker of stores that are restored from an archive.

use std::time::{Duration, SystemTime};

use stories::archive::check::{EmptyStart, Observed, PutBack, Restored, State, Transfer};

fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

fn state(books: [&[u64]; 2]) -> State {
    let books = Vec::from(books.map(<[u64]>::to_vec));
    State { mirrors: books.clone(), books, unfinished: Vec::new() }
}

/// One caller enters 1 in the first book, 2 in the second, and 3 in both.
fn correct() -> Observed {
    let transfer = |id: u64, accounts: &[usize]| {
        let (accounts, after) = (accounts.to_vec(), (id > 1).then(|| id - 1));
        (id, Transfer { accounts, after, began: at(10 * id), acknowledged: Some(at(10 * id + 1)) })
    };
    Observed {
        transfers: [transfer(1, &[0]), transfer(2, &[1]), transfer(3, &[1, 0])].into(),
        state: state([&[1, 3], &[2, 3]]),
        restored: vec![Restored { time: Some(at(25)), is_final: false, state: state([&[1], &[2]]) }],
        step_keys: [("run/charge".into(), ["a".into()].into())].into(),
        had_point: vec![false, true, true],
        put_back: vec![PutBack { past_rows: 2, round: 2, rows: vec![2, 2], differences: 0 }],
        empty_starts: vec![EmptyStart { has_served: false, has_store: false, names_restore: true }],
    }
}

/// A promise, and a change that breaks it.
type Case = (&'static str, fn(&mut Observed));

const WHOLE: &str = "a transaction is there once and wholly, or not at all";

const CASES: &[Case] = &[
    ("an acknowledged transfer is stored", |seen| seen.state = state([&[1], &[2]])),
    (WHOLE, |seen| seen.restored[0].state = state([&[1, 3], &[2]])),
    (WHOLE, |seen| seen.restored[0].state = state([&[1, 1], &[2]])),
    ("each message arrives once and in order", |seen| seen.restored[0].state.mirrors[0].push(1)),
    ("every run goes on to its end", |seen| seen.restored[0].state.unfinished.push("run".into())),
    ("a restored key has a state that it had", |seen| seen.restored[0].state = state([&[3, 1], &[2, 3]])),
    ("the loss of all disks loses ten seconds at most", |seen| seen.restored[0].is_final = true),
    ("a restore keeps a caller's order", |seen| {
        seen.restored[0] = Restored { time: None, is_final: false, state: state([&[], &[2]]) };
    }),
    ("a restore has all that was acknowledged before its time", |seen| seen.restored[0].time = Some(at(32))),
    ("a restore has nothing that began after its time", |seen| seen.restored[0].time = Some(at(19))),
    ("a restored run keeps its idempotency keys", |seen| {
        seen.step_keys.get_mut("run/charge").unwrap().insert("b".into());
    }),
    ("pruning keeps a point that can be restored", |seen| seen.had_point.push(false)),
    ("a key that is put back is as it was", |seen| seen.put_back[0].rows[1] = 3),
    ("a key that is put back is as it was", |seen| seen.put_back[0].differences = 1),
    ("an empty folder beside its archive serves no store", |seen| seen.empty_starts[0].has_served = true),
    ("an empty folder beside its archive serves no store", |seen| seen.empty_starts[0].has_store = true),
    ("an empty folder beside its archive names the restore", |seen| {
        seen.empty_starts[0].names_restore = false;
    }),
];

#[test]
fn the_checker_finds_each_broken_promise() {
    assert_eq!(correct().check(), Ok(()));
    for (promise, change) in CASES {
        let mut observed = correct();
        change(&mut observed);
        assert_eq!(observed.check(), Err(*promise));
    }
}
