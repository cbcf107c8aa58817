//! The checker of migrations.

use std::collections::BTreeMap;

use stories::migration::check::{Account, Action, Ledger, Outcome};

type Accounts = BTreeMap<String, Account>;

fn ledger() -> Ledger {
    let write = |pot, cents| Action::Write { pot, cents };
    let requests: [(&[&str], _, _); 10] = [
        (&["a"], write(0, 3), Outcome::Acknowledged),
        (&["a", "b"], write(1, 4), Outcome::Unknown),
        (&["a"], write(0, 0), Outcome::Acknowledged),
        (&["b"], write(2, 0), Outcome::Rejected),
        (&["a"], Action::Patch, Outcome::Unknown),
        (&["a"], Action::Patch, Outcome::Acknowledged),
        (&["a"], Action::Patch, Outcome::Rejected),
        (&["closed"], write(0, 1), Outcome::Acknowledged),
        (&["closed"], Action::Delete, Outcome::Acknowledged),
        (&["c"], write(0, 2), Outcome::Acknowledged),
    ];
    let mut ledger = Ledger::default();
    for (keys, action, outcome) in requests {
        let id = ledger.begin(keys, action);
        ledger.end(id, outcome);
    }
    ledger
}

fn account(mills: u64, note: u64, pots: &[(u64, u64)], history: &[u64]) -> Account {
    Account { mills, note, pots: pots.iter().copied().collect(), history: history.to_vec() }
}

fn correct() -> Accounts {
    Accounts::from([
        ("a".to_owned(), account(70, 6, &[(1, 4)], &[1, 2, 3])),
        ("b".to_owned(), account(40, 0, &[(1, 4)], &[2])),
        ("c".to_owned(), account(20, 0, &[(0, 2)], &[10])),
    ])
}

/// What the checker says if one key has this account instead.
#[track_caller]
fn assert_found(key: &str, wrong: Option<Account>, expected: &str) {
    let mut accounts = correct();
    accounts.remove(key);
    accounts.extend(wrong.map(|wrong| (key.to_owned(), wrong)));
    let found = ledger().check(&accounts).unwrap_err();
    assert!(found.contains(expected), "{found}");
}

#[test]
fn a_request_without_an_answer_may_or_may_not_have_taken_effect() {
    assert_eq!(ledger().check(&correct()), Ok(()));
    let mut accounts = correct();
    accounts.remove("b");
    accounts.insert("a".to_owned(), account(30, 5, &[], &[1, 3]));
    assert_eq!(ledger().check(&accounts), Ok(()));
}

#[test]
fn the_checker_finds_a_key_that_is_converted_twice_or_never() {
    for mills in [2, 200] {
        assert_found("c", Some(account(mills, 0, &[(0, 2)], &[10])), "has not been converted once");
    }
}

#[test]
fn the_checker_finds_a_row_that_has_lost_its_field_or_has_come_back() {
    assert_found("c", Some(account(20, 0, &[(0, 0)], &[10])), "should have the pots");
    assert_found("c", Some(account(20, 0, &[(0, 2)], &[0])), "nobody has written");
    assert_found("a", Some(account(70, 6, &[(0, 3), (1, 4)], &[1, 2, 3])), "should have the pots");
}

#[test]
fn the_checker_finds_a_write_that_is_lost_or_repeated_or_was_rejected() {
    assert_found("a", Some(account(70, 6, &[(0, 3), (1, 4)], &[1, 2])), "3 is lost");
    assert_found("c", None, "10 is lost");
    assert_found("c", Some(account(40, 0, &[(0, 4)], &[10, 10])), "10 has taken effect twice");
    assert_found("b", Some(account(40, 0, &[(1, 4)], &[2, 4])), "4 has taken effect");
}

#[test]
fn the_checker_finds_half_a_transaction_and_a_deleted_key_that_has_come_back() {
    assert_found("b", None, "2 has changed only one of its keys");
    assert_found("closed", Some(account(10, 0, &[(0, 1)], &[8])), "9 is lost");
}

#[test]
fn the_checker_finds_a_patch_that_is_lost_or_was_rejected() {
    for note in [0, 7] {
        assert_found("a", Some(account(70, note, &[(1, 4)], &[1, 2, 3])), "the note of its last patch");
    }
}
