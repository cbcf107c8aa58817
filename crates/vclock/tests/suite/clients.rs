//! Clocks stay small, and lose nothing, when only servers are actors and clients carry tokens.

use std::collections::BTreeSet;

use proptest::prelude::*;
use vclock::{DvvSet, VClock};

#[derive(Clone, Debug)]
enum Step {
    Read { client: usize, server: usize },
    Write { client: usize, server: usize },
    Sync { from: usize, to: usize },
}

/// The model: every write by its number, without any clock.
#[derive(Clone, Default)]
struct History {
    seen: BTreeSet<usize>,
    replaced: BTreeSet<usize>,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..CLIENTS, 0..SERVERS).prop_map(|(client, server)| Step::Read { client, server }),
        (0..CLIENTS, 0..SERVERS).prop_map(|(client, server)| Step::Write { client, server }),
        (0..SERVERS, 0..SERVERS).prop_map(|(from, to)| Step::Sync { from, to }),
    ];
    prop::collection::vec(step, 0..80)
}

type Set = DvvSet<u64, usize>;

/// Checks that each server has exactly the writes that no known writer had read. `context` chooses the context of a write.
/// With `meets`, a server disregards the part of a read that it has not seen itself.
fn check(
    steps: &[Step],
    meets: bool,
    context: fn(VClock<u64>, &Set) -> VClock<u64>,
) -> Result<(), TestCaseError> {
    let mut servers = vec![(Set::new(), History::default()); SERVERS];
    let mut clients = vec![(VClock::<u64>::new().to_token(), BTreeSet::new()); CLIENTS];
    for (number, step) in steps.iter().enumerate() {
        match *step {
            Step::Read { client, server } => {
                let (set, history) = &servers[server];
                clients[client] = (set.context().to_token(), history.seen.clone());
            }
            Step::Write { client, server } => {
                let (token, read) = &clients[client];
                let (set, history) = &mut servers[server];
                set.write(&context(VClock::from_token(token)?, set), number, server as u64)?;
                let read = if meets { read & &history.seen } else { read.clone() };
                history.seen.insert(number);
                history.seen.extend(&read);
                history.replaced.extend(read);
            }
            Step::Sync { from, to } => {
                let (their_set, their_history) = servers[from].clone();
                let (set, history) = &mut servers[to];
                set.sync(&their_set)?;
                history.seen.extend(their_history.seen);
                history.replaced.extend(their_history.replaced);
            }
        }
        for (set, history) in &servers {
            prop_assert_eq!(BTreeSet::from_iter(set.values().copied()), &history.seen - &history.replaced);
            prop_assert!(set.context().len() <= SERVERS);
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if cfg!(miri) { 2 } else { 256 }, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_write_replaces_exactly_what_its_client_had_read(steps in steps()) {
        check(&steps, false, |read, _| read)?;
        check(&steps, true, |read, set| read.meet(set.context()))?;
    }
}

#[test]
fn the_check_catches_a_server_that_ignores_the_token() {
    let write = |client| Step::Write { client, server: 0 };
    assert!(check(&[write(0), write(1)], false, |_, set| set.context().clone()).is_err());
    assert!(
        check(&[write(0), Step::Read { client: 1, server: 0 }, write(1)], false, |_, _| VClock::new())
            .is_err()
    );
}

#[test]
fn a_token_that_is_limited_by_meet_adds_no_actor_and_exhausts_no_counter() {
    let mut set = Set::new();
    set.write(&VClock::new(), 1, 0).unwrap();
    let invented: VClock<u64> = (0..100).map(|actor| (actor, u64::MAX)).collect();
    set.write(&invented.meet(set.context()), 2, 0).unwrap();
    assert_eq!(*set.context(), VClock::from_iter([(0, 2)]));
}

/// The figures of the guide.
#[test]
#[cfg(not(miri))]
fn the_size_depends_on_the_servers_and_not_on_the_clients() {
    let sizes = |actors: u32| {
        let mut set = DvvSet::new();
        for client in 0..1_000_u32 {
            let actor = uuid::Uuid::from_u128((client % actors).into());
            set.write(&set.context().clone(), client, actor).unwrap();
        }
        (vclock::json::to_string(&set).unwrap().len(), set.context().to_token().len())
    };
    assert_eq!([sizes(1_000), sizes(3)], [(41_099, 22_671), (230, 75)]);
}

const SERVERS: usize = 3;
const CLIENTS: usize = 8;
