//! Each rule fails on a history that breaks it, and passes the nearest history that does not.

use super::linearizable::Search;
use super::{Access, AtMostOnce, Call, Exclusive, Locking, Model, Operation, Outcome, Promise, Values};
use crate::Random;

fn done<I, O>(began: u64, ended: u64, input: I, output: O) -> Operation<I, O> {
    Operation { input, outcome: Outcome::Done(output), began, ended, returned: ended }
}

fn refused<I, O>(began: u64, ended: u64, input: I) -> Operation<I, O> {
    Operation { input, outcome: Outcome::Refused, began, ended, returned: ended }
}

fn unknown<I, O>(began: u64, input: I) -> Operation<I, O> {
    Operation { input, outcome: Outcome::Unknown, began, ended: u64::MAX, returned: u64::MAX }
}

/// The rule that is broken, and the index of the operation that shows it.
fn broken<P: Promise>(operations: &[Operation<P::Input, P::Output>]) -> Option<(&'static str, usize)> {
    P::check(operations).err().map(|violation| (violation.rule, violation.operation))
}

fn set(began: u64, ended: u64, value: u64) -> Operation<Access, Vec<u64>> {
    done(began, ended, Access::Set(value), Vec::new())
}

fn remove(began: u64, ended: u64) -> Operation<Access, Vec<u64>> {
    done(began, ended, Access::Remove, Vec::new())
}

fn read(began: u64, ended: u64, values: &[u64]) -> Operation<Access, Vec<u64>> {
    done(began, ended, Access::Read, values.to_vec())
}

#[test]
fn an_acknowledged_write_may_not_vanish() {
    assert_eq!(broken::<Values>(&[set(1, 2, 1), set(3, 4, 2), read(5, 6, &[])]), Some(("lost write", 2)));
    assert_eq!(broken::<Values>(&[set(1, 2, 1), set(3, 4, 2), read(5, 6, &[2])]), None);
    assert_eq!(broken::<Values>(&[set(1, 4, 1), read(2, 3, &[])]), None);
}

#[test]
fn only_a_removal_that_is_not_earlier_explains_an_empty_read() {
    assert_eq!(broken::<Values>(&[remove(1, 2), set(3, 4, 1), read(5, 6, &[])]), Some(("lost write", 2)));
    assert_eq!(broken::<Values>(&[set(1, 2, 1), read(3, 4, &[]), remove(5, 6)]), Some(("lost write", 1)));
    let rejected = refused(3, 4, Access::Remove);
    assert_eq!(broken::<Values>(&[set(1, 2, 1), rejected, read(5, 6, &[])]), Some(("lost write", 2)));
    assert_eq!(broken::<Values>(&[remove(1, 4), set(2, 3, 1), read(5, 6, &[])]), None);
    assert_eq!(broken::<Values>(&[unknown(1, Access::Remove), set(2, 3, 1), read(5, 6, &[])]), None);
}

#[test]
fn a_write_whose_caller_has_given_up_replaces_no_later_write() {
    let history =
        |access, found| [Operation { returned: 2, ..unknown(1, access) }, set(3, 4, 2), read(5, 6, found)];
    assert_eq!(broken::<Values>(&history(Access::Remove, &[])), Some(("lost write", 2)));
    assert_eq!(broken::<Values>(&history(Access::Set(1), &[1])), Some(("lost write", 2)));
    assert_eq!(broken::<Values>(&history(Access::Set(1), &[1, 2])), None);
}

#[test]
fn an_unknown_write_explains_a_loss_only_if_its_value_is_found() {
    let history = |found| [set(1, 2, 1), unknown(3, Access::Set(2)), read(5, 6, found)];
    assert_eq!(broken::<Values>(&history(&[])), Some(("lost write", 2)));
    assert_eq!([&[1][..], &[2], &[1, 2]].map(|found| broken::<Values>(&history(found))), [None; 3]);
}

#[test]
fn a_replaced_or_removed_value_may_not_return() {
    let returned = Some(("replaced value returned", 2));
    assert_eq!(broken::<Values>(&[set(1, 2, 1), set(3, 4, 2), read(5, 6, &[1, 2])]), returned);
    assert_eq!(broken::<Values>(&[set(1, 2, 1), remove(3, 4), read(5, 6, &[1])]), returned);
    assert_eq!(broken::<Values>(&[set(1, 3, 1), set(2, 4, 2), read(5, 6, &[1, 2])]), None);
}

#[test]
fn a_refused_or_future_value_may_not_show() {
    assert_eq!(
        broken::<Values>(&[refused(1, 2, Access::Set(1)), read(3, 4, &[1])]),
        Some(("phantom value", 1))
    );
    assert_eq!(broken::<Values>(&[read(1, 2, &[1]), set(3, 4, 1)]), Some(("phantom value", 0)));
}

#[test]
fn a_call_is_handled_once_if_it_succeeds_and_never_if_it_is_refused() {
    let handle = |at| done(at, at + 1, Call::Handle(7), ());
    let send = Call::Send(7);
    assert_eq!(broken::<AtMostOnce>(&[unknown(1, send), handle(2), handle(4)]), Some(("handled twice", 2)));
    assert_eq!(broken::<AtMostOnce>(&[refused(1, 2, send), handle(3)]), Some(("refused call handled", 1)));
    assert_eq!(broken::<AtMostOnce>(&[done(1, 2, send, ())]), Some(("reply without handler", 0)));
    assert_eq!(broken::<AtMostOnce>(&[done(1, 4, send, ()), handle(2), unknown(5, Call::Send(8))]), None);
}

#[test]
fn a_lock_has_one_holder() {
    let uses =
        |tokens: [u64; 3]| [0, 1, 2].map(|at| done(2 * at, 2 * at + 1, Locking::Use, tokens[at as usize]));
    assert_eq!(broken::<Exclusive>(&uses([1, 2, 1])), Some(("two holders", 2)));
    assert_eq!(broken::<Exclusive>(&uses([1, 1, 2])), None);
    let overlap = |granted| [done(1, granted, Locking::Acquire, 2), done(3, 4, Locking::Use, 1)];
    assert_eq!(broken::<Exclusive>(&overlap(2)), Some(("two holders", 1)));
    assert_eq!(broken::<Exclusive>(&overlap(5)), None);
}

#[test]
fn tokens_rise_and_are_never_granted_twice() {
    let grant = |began, ended, token| done(began, ended, Locking::Acquire, token);
    assert_eq!(broken::<Exclusive>(&[grant(1, 2, 5), grant(3, 4, 4)]), Some(("token did not rise", 1)));
    assert_eq!(broken::<Exclusive>(&[grant(1, 4, 5), grant(2, 3, 5)]), Some(("token did not rise", 1)));
    assert_eq!(broken::<Exclusive>(&[grant(1, 4, 5), grant(2, 3, 4)]), None);
}

/// A register: `Some` writes, and each operation outputs the value after it.
#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Register(u64);

impl Model for Register {
    type Input = Option<u64>;
    type Output = u64;

    fn apply(&mut self, input: &Option<u64>) -> u64 {
        self.0 = input.unwrap_or(self.0);
        self.0
    }
}

#[derive(Default, Clone, PartialEq, Eq, Hash)]
struct Counter(u64);

impl Model for Counter {
    type Input = ();
    type Output = u64;

    fn apply(&mut self, (): &()) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[test]
fn a_read_that_goes_back_is_not_linearizable() {
    let history = |last| [done(1, 9, Some(1), 1), done(2, 3, None, 1), done(4, 5, None, last)];
    assert_eq!(broken::<Register>(&history(0)), Some(("not linearizable", 2)));
    assert_eq!(broken::<Register>(&history(1)), None);
}

#[test]
fn an_unknown_operation_takes_effect_at_most_once_and_a_refused_one_never() {
    assert_eq!(broken::<Counter>(&[unknown(1, ()), done(2, 3, (), 1), done(4, 5, (), 3)]), None);
    assert_eq!(broken::<Counter>(&[unknown(1, ()), done(2, 3, (), 3)]), Some(("not linearizable", 1)));
    assert_eq!(broken::<Counter>(&[refused(1, 2, ()), done(3, 4, (), 2)]), Some(("not linearizable", 1)));
    assert_eq!(broken::<Counter>(&[done(1, 2, (), 2), unknown(3, ())]), Some(("not linearizable", 0)));
}

#[test]
fn sixty_unknown_operations_do_not_explode_the_search() {
    let mut writes: Vec<_> = (1..=60).map(|at| unknown(at, Some(at))).collect();
    writes.push(done(100, 101, None, 99));
    assert_eq!(Search::<Register>::new(&writes).run(100).unwrap_err().rule, "not linearizable");
    let mut counts: Vec<_> = (1..=60).map(|at| unknown(at, ())).collect();
    counts.push(done(100, 101, (), 99));
    assert_eq!(Search::<Counter>::new(&counts).run(100).unwrap_err().rule, "not linearizable");
    assert_eq!(Search::<Counter>::new(&counts).run(10).unwrap_err().rule, "undecided");
}

#[test]
fn the_search_agrees_with_trying_every_order() {
    fn has_order(model: &Register, left: &[Operation<Option<u64>, u64>]) -> bool {
        let may_be_next = |index: usize| {
            let (mut model, mut rest) = (model.clone(), left.to_vec());
            let next = rest.remove(index);
            let output = model.apply(&next.input);
            !rest.iter().any(|other| other.precedes(&next))
                && next.output().is_none_or(|expected| *expected == output)
                && has_order(&model, &rest)
        };
        left.iter().all(|operation| operation.output().is_none()) || (0..left.len()).any(may_be_next)
    }

    let mut verdicts = [0; 2];
    for seed in 0..2_000 {
        let mut random = Random::new(seed);
        let operation = |at: u64| {
            let input = random.one_in(2).then(|| random.below(3));
            let output = input.unwrap_or_else(|| random.below(3));
            let ended = 10 * (at + random.below(3)) + 1 + at;
            if random.one_in(4) { unknown(10 * at, input) } else { done(10 * at, ended, input, output) }
        };
        let history: Vec<_> = (0..6).map(operation).collect();
        let expected = has_order(&Register::default(), &history);
        assert_eq!(Register::check(&history).is_ok(), expected, "seed {seed}: {history:?}");
        verdicts[usize::from(expected)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 400), "{verdicts:?}");
}
