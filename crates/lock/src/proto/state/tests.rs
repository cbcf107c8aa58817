//! Lines, one command after the other.

use std::num::NonZeroU32;

use super::*;

#[derive(Default)]
struct Table {
    state: State,
    settled: Vec<Settled>,
}

impl Table {
    fn with_sessions(sessions: u64) -> Self {
        let mut table = Self::default();
        for session in 1..=sessions {
            let node = NodeId::new(format!("n{session}")).unwrap();
            table.done(&Command::Open { session: SessionId(session), node, lease_ms: 10_000 });
        }
        table
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.settled.clear();
        self.state.apply(1, command, &mut self.settled)
    }

    fn done(&mut self, command: &Command) {
        assert_eq!(self.apply(command), Outcome::Done);
    }

    fn ask(&mut self, session: u64, request: u64, mode: Mode) -> Outcome {
        self.apply(&Command::Ask(ask(session, request, mode)))
    }

    fn release(&mut self, token: u64) -> Outcome {
        self.apply(&Command::Release { name: name(), token: Token(token) })
    }

    /// Who was granted the lock by the last command, with their tokens.
    fn granted(&self) -> Vec<(u64, u64)> {
        self.settled.iter().filter_map(|one| Some((one.session.0, one.token?.0))).collect()
    }
}

fn name() -> ServerName {
    ServerName::new("billing").unwrap()
}

fn ask(session: u64, request: u64, mode: Mode) -> Ask {
    Ask { session: SessionId(session), request: RequestId(request), name: name(), mode, waits: true }
}

fn slot(of: u32) -> Mode {
    Mode::Slot(NonZeroU32::new(of).unwrap())
}

fn granted(token: u64) -> Outcome {
    Outcome::Granted(Token(token))
}

#[test]
fn a_writer_is_alone_and_readers_are_together() {
    let mut table = Table::with_sessions(4);
    assert_eq!(table.ask(1, 1, Mode::Write), granted(1));
    assert_eq!(table.ask(2, 1, Mode::Read), Outcome::Waiting);
    assert_eq!(table.ask(3, 1, Mode::Read), Outcome::Waiting);
    assert_eq!(table.ask(4, 1, Mode::Write), Outcome::Waiting);
    table.release(1);
    assert_eq!(table.granted(), [(2, 2), (3, 3)]);
    table.release(2);
    assert_eq!(table.granted(), []);
    table.release(3);
    assert_eq!(table.granted(), [(4, 4)]);
}

#[test]
fn a_reader_waits_behind_a_waiting_writer() {
    let mut table = Table::with_sessions(3);
    assert_eq!(table.ask(1, 1, Mode::Read), granted(1));
    assert_eq!(table.ask(2, 1, Mode::Write), Outcome::Waiting);
    assert_eq!(table.ask(3, 1, Mode::Read), Outcome::Waiting);
    // The writer gives up, and the reader is let in.
    table.done(&Command::Withdraw { session: SessionId(2), request: RequestId(1) });
    assert_eq!(table.granted(), [(3, 2)]);
}

#[test]
fn a_semaphore_has_as_many_holders_as_slots() {
    let mut table = Table::with_sessions(3);
    assert_eq!(table.ask(1, 1, slot(2)), granted(1));
    assert_eq!(table.ask(1, 2, slot(2)), granted(2));
    assert_eq!(table.ask(2, 1, slot(2)), Outcome::Waiting);
    let two = Kind::Semaphore(NonZeroU32::new(2).unwrap());
    assert_eq!(table.ask(3, 1, slot(3)), Outcome::InUseAs(two));
    assert_eq!(table.ask(3, 1, Mode::Read), Outcome::InUseAs(two));
    table.release(1);
    assert_eq!(table.granted(), [(2, 3)]);
}

#[test]
fn asking_again_gives_the_same_grant() {
    let mut table = Table::with_sessions(2);
    assert_eq!(table.ask(1, 1, Mode::Write), granted(1));
    assert_eq!(table.ask(1, 1, Mode::Write), granted(1));
    assert_eq!(table.ask(2, 1, Mode::Write), Outcome::Waiting);
    assert_eq!(table.ask(2, 1, Mode::Write), Outcome::Waiting);
    table.release(1);
    assert_eq!(table.granted(), [(2, 2)]);
    assert_eq!(table.state.line(&name()).unwrap().waiting, []);
}

#[test]
fn a_late_release_does_not_release_the_next_grant() {
    let mut table = Table::with_sessions(1);
    table.ask(1, 1, Mode::Write);
    assert_eq!(table.release(1), Outcome::Done);
    assert_eq!(table.ask(1, 2, Mode::Write), granted(2));
    assert_eq!(table.release(1), Outcome::NotHeld);
    assert_eq!(table.state.grants(SessionId(1)).unwrap()[0].token, Token(2));
}

#[test]
fn who_does_not_wait_is_told_that_it_is_held() {
    let mut table = Table::with_sessions(2);
    table.ask(1, 1, Mode::Write);
    assert_eq!(table.apply(&Command::Ask(Ask { waits: false, ..ask(2, 1, Mode::Write) })), Outcome::Held);
    table.release(1);
    assert_eq!(table.apply(&Command::Ask(Ask { waits: false, ..ask(2, 1, Mode::Write) })), granted(2));
}

#[test]
fn a_session_ends_with_all_it_has_and_nothing_is_left() {
    let mut table = Table::with_sessions(2);
    table.ask(1, 1, Mode::Write);
    table.ask(1, 2, Mode::Write);
    table.ask(2, 1, Mode::Write);
    let expire = |term| Command::Expire { session: SessionId(1), term };
    table.done(&expire(0));
    assert_eq!(table.granted(), [], "decided in another term");
    table.done(&expire(1));
    assert_eq!(table.granted(), [(2, 2)]);
    assert_eq!(table.ask(1, 3, Mode::Write), Outcome::NoSession);
    table.done(&Command::Close { session: SessionId(2) });
    assert_eq!((table.state.bytes, table.state.lines.len()), (0, 0));
    assert_eq!(table.state.last_token(), Token(2));
}

/// So that it can be sent whole to a voter that has fallen behind.
#[test]
fn a_full_state_fits_into_one_message() {
    let mut table = Table::default();
    let node = NodeId::new("n").unwrap();
    table.done(&Command::Open { session: SessionId(u64::MAX), node, lease_ms: 10_000 });
    let mut request = 0;
    loop {
        request += 1;
        let name = ServerName::new(format!("{request}")).unwrap();
        let one = Ask { name, ..ask(u64::MAX, request, Mode::Write) };
        match table.apply(&Command::Ask(one)) {
            Outcome::Granted(_) => {}
            outcome => break assert_eq!(outcome, Outcome::Full),
        }
    }
    assert!(request > 30_000, "{request}");
    let bytes = postcard::to_vec(&table.state).unwrap().len();
    assert!(bytes <= BYTES_MAX, "{bytes}");
}
