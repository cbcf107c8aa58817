//! Seeded random programs, on a node that is killed every three seconds. A run leaves memory at each wait, so it is replayed often.
//!
//! `grammar` draws a `program`, and `execution` interprets it. Its effects reach a `provider`, which keeps a `ledger`. An `operator`
//! interrupts and repairs each `case`, and the `oracle` judges it by that ledger. `simulation` puts the programs of a seed into one world.
//! `careless` has programs with mistakes, for the same provider.
//!
//! A test runs seed 0, or the one in `CLUSTERLUCK_SEED`. With `PROGRAM_SEEDS=0..50` it runs all of those, and prints their figures.
//! Each wrong program gets a report that begins with `FAULT`.

mod careless;
mod case;
mod execution;
mod grammar;
mod ledger;
mod operator;
mod oracle;
mod program;
mod provider;
mod simulation;

use self::grammar::Grammar;
use self::program::Group::*;
use self::program::Leaf::{self, *};
use self::program::Pairing::*;
use self::simulation::{check, check_frozen};

#[derive(Clone, Copy)]
struct Class {
    /// Of each seed. Each has four programs.
    tenants: usize,
    grammar: Grammar,
    /// Further leaves. Without an operator the programs have these in turn.
    specials: &'static [Leaf],
    /// The code of each life of the node: `A` is the old build, and `B` the new one.
    builds: &'static str,
    /// Every second operated program rewords its failures.
    rewords_failures: bool,
    /// Two of three steps are tasks, on a worker inside the node.
    has_tasks: bool,
    operating: Operating,
    cancels: bool,
    may_pause: bool,
    /// What must happen at least once.
    figures: &'static [&'static str],
}

#[derive(Clone, Copy, PartialEq)]
enum Operating {
    /// The provider has no outages either.
    Never,
    WithQuestions,
    /// Only a rewind may ask, or a resume about a kept step of an inner saga.
    WithoutQuestions,
}

impl Class {
    /// Gives each class other programs for one seed.
    fn salt(self) -> u64 {
        let text = format!("{:?}", (self.specials, self.builds, self.cancels, self.rewords_failures));
        text.bytes().fold(0, |salt: u64, byte| salt.wrapping_mul(257).wrapping_add(byte.into()))
    }
}

const ORDINARY: Class = Class {
    tenants: 3,
    grammar: Grammar {
        leaves: &[Step, Step, Call, Sleep, Signal, Race, Child, Flaky],
        groups: &[Sequence, Sequence, Loop, TryJoin, JoinAll, Unordered, Semaphore, Scope],
        pairings: &[Some(Unnamed), Some(Unnamed), Some(WithUndo)],
        has_failing_undos: false,
        has_items_in_blocks: false,
    },
    specials: &[Select, Gather, WideJoin, Budget, Rotate, Sorted, DroppedChild],
    builds: "AAA",
    rewords_failures: false,
    has_tasks: false,
    operating: Operating::Never,
    cancels: false,
    may_pause: false,
    figures: &["completed"],
};

const OPERATED: Class = Class {
    tenants: 5,
    grammar: Grammar {
        leaves: &[
            Step,
            Step,
            Step,
            Step,
            Flaky,
            Queued,
            Call,
            Transaction,
            Child,
            Start,
            SendTo,
            Sleep,
            Signal,
            Payment,
            Dated,
            Drawn,
            Dependent,
            Verdict,
            Race,
            DroppedChild,
        ],
        groups: &[
            Sequence,
            Sequence,
            Loop,
            Loop,
            TryJoin,
            JoinAll,
            Unordered,
            Semaphore,
            Map,
            Scope,
            Uncancellable,
            Block,
            Saga,
            Saga,
            Timeout,
            Deadline,
            Delegated,
            Fallback,
            Alerted,
            ByHand,
        ],
        pairings: &[None, Some(Unnamed), Some(Reverses), Some(Reverses), Some(WithUndo), Some(WithUndo)],
        has_failing_undos: true,
        has_items_in_blocks: false,
    },
    specials: &[],
    operating: Operating::WithQuestions,
    figures: &["completed", "resume"],
    ..ORDINARY
};

#[test]
fn ordinary_programs_are_right_through_evictions_and_crashes() {
    check(ORDINARY);
}

#[tier::slow]
#[test]
fn ordinary_programs_undo_all_their_work_when_they_are_cancelled() {
    check(Class { cancels: true, figures: &["cancelled"], ..ORDINARY });
}

#[test]
fn ordinary_programs_are_right_through_declared_deploys() {
    let specials = &[DeclaredAdded, Patched, Renamed, PatchedRemoval, PatchedSwap];
    check(Class { specials, builds: "ABB", ..ORDINARY });
}

#[test]
fn ordinary_programs_are_right_or_pause_through_careless_deploys_and_rollbacks() {
    let specials = &[Added, Removed, Swapped, RemovedSleep, Misnamed, Rescoped];
    check(Class { specials, builds: "ABAB", may_pause: true, ..ORDINARY });
}

#[test]
fn programs_that_are_not_deterministic_are_right_or_pause() {
    let specials =
        &[MapOfCalls, MapOfArguments, MapOfChildren, MapOfInputs, MapOfNames, Unrecorded, TokioTimeout];
    check(Class { specials, builds: "A", cancels: true, may_pause: true, figures: &["paused"], ..ORDINARY });
}

#[tier::slow]
#[test]
fn deploys_that_would_harm_a_run_pause_it() {
    let specials = &[AddedFailure, AddedVerdict, ChangedKey, MapOfCalls, MapOfInputs, Added];
    check(Class {
        specials,
        builds: "AABB",
        cancels: true,
        may_pause: true,
        figures: &["paused"],
        ..ORDINARY
    });
}

#[test]
fn operated_programs_are_right_through_crashes() {
    check(Class { specials: &[Switched], ..OPERATED });
}

#[tier::slow]
#[test]
fn operated_programs_are_right_if_signals_are_their_fallbacks() {
    let grammar = Grammar { leaves: &[Step, Call, Sleep, Signal, Payment], ..OPERATED.grammar };
    check(Class { grammar, specials: &[Transfer, Transfer, Transfer], ..OPERATED });
}

#[tier::slow]
#[test]
fn operated_programs_with_tasks_are_right_through_crashes() {
    check(Class { has_tasks: true, figures: &["completed", "resume", "task"], ..OPERATED });
}

#[tier::slow]
#[test]
fn operated_programs_are_right_or_pause_through_deploys() {
    let specials = &[Added, Removed, Swapped, Misnamed, Rescoped, Patched, Renamed, DeclaredAdded];
    check(Class { specials, builds: "ABB", may_pause: true, ..OPERATED });
}

#[tier::slow]
#[test]
fn operated_sagas_of_pairs_are_resumed_without_a_question() {
    let grammar = Grammar {
        leaves: &[Step, Step, Step, Queued, Call, Transaction, Child, Start, SendTo, Sleep, Dated, Drawn],
        groups: &[
            Sequence,
            Loop,
            Loop,
            TryJoin,
            JoinAll,
            Unordered,
            Semaphore,
            Map,
            Scope,
            Uncancellable,
            Block,
            Saga,
            Timeout,
            Delegated,
        ],
        pairings: &[Some(WithUndo)],
        ..ORDINARY.grammar
    };
    check(Class {
        grammar,
        operating: Operating::WithoutQuestions,
        figures: &["completed", "resume"],
        ..OPERATED
    });
}

#[tier::slow]
#[test]
fn frozen_programs_of_version_3_are_right_after_an_upgrade() {
    let grammar = Grammar { has_items_in_blocks: true, ..OPERATED.grammar };
    for seed in 0..3 {
        check_frozen(ORDINARY, "ordinary", seed);
        check_frozen(
            Class { grammar, specials: &[Switched], rewords_failures: true, figures: &[], ..OPERATED },
            "operated",
            seed,
        );
    }
}
