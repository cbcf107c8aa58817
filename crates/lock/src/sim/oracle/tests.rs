//! Each violation is detected.

use netcore::NodeId;

use super::*;
use crate::proto::{Ask, Command};

const SESSION: SessionId = SessionId(1);

fn name() -> ServerName {
    ServerName::new("billing").unwrap()
}

/// Request 1 holds the lock with token 1, and request 2 waits.
fn contended() -> State {
    let mut state = State::default();
    let open = Command::Open { session: SESSION, node: NodeId::new("ash").unwrap(), lease_ms: 1_000 };
    let ask = |number| {
        Command::Ask(Ask {
            session: SESSION,
            request: RequestId(number),
            name: name(),
            mode: Mode::Write,
            waits: true,
        })
    };
    for command in [open, ask(1), ask(2)] {
        state.apply(1, &command, &mut Vec::new());
    }
    state
}

fn holders(modes: &[Mode]) -> Result<(), String> {
    let name = name();
    check_holders(
        &modes.iter().zip(1..).map(|(mode, token)| (&name, *mode, Token(token))).collect::<Vec<_>>(),
    )
}

#[test]
fn a_writer_shares_with_nobody() {
    assert_eq!((holders(&[Mode::Write]), holders(&[Mode::Read; 3])), (Ok(()), Ok(())));
    for modes in [[Mode::Write, Mode::Write], [Mode::Read, Mode::Write]] {
        assert!(holders(&modes).unwrap_err().contains("has two holders"));
    }
}

#[test]
fn a_semaphore_has_no_more_holders_than_slots() {
    let slot = Mode::Slot(2.try_into().unwrap());
    assert_eq!(holders(&[slot; 2]), Ok(()));
    assert!(holders(&[slot; 3]).unwrap_err().contains("more holders than slots"));
}

#[test]
fn tokens_must_rise() {
    let (mut oracle, state) = (Oracle::default(), State::default());
    oracle.granted((SESSION, RequestId(1)), Token(2), &state).unwrap();
    assert!(oracle.granted((SESSION, RequestId(2)), Token(2), &state).unwrap_err().contains("after token 2"));
}

#[test]
fn a_grant_must_not_overtake_a_waiter() {
    let grant_after = |arrivals: [u64; 2]| {
        let mut oracle = Oracle::default();
        arrivals.into_iter().for_each(|number| oracle.arrived((SESSION, RequestId(number))));
        oracle.granted((SESSION, RequestId(1)), Token(1), &contended())
    };
    assert_eq!(grant_after([1, 2]), Ok(()));
    assert!(grant_after([2, 1]).unwrap_err().contains("was overtaken"));
}

#[test]
fn two_holders_with_one_token_lose_a_write() {
    let both_increment = |second| {
        let mut oracle = Oracle::default();
        assert_eq!([Token(1), second].map(|token| oracle.claim(name(), token)), [Some(0); 2]);
        oracle.write(name(), second, 1)?;
        oracle.write(name(), Token(1), 1)
    };
    assert_eq!(both_increment(Token(2)), Ok(()));
    assert!(both_increment(Token(1)).unwrap_err().contains("a write was lost"));
}

#[test]
fn all_locks_must_be_free_in_the_end() {
    assert_eq!(check_end(&State::default()), Ok(()));
    assert!(check_end(&contended()).unwrap_err().contains("held by nobody"));
}
