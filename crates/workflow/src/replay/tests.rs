//! The state machine, driven by hand.

use super::*;

/// Checks that a promise holds with all rules, and is broken without this one. The journal has the results of `recorded`.
#[track_caller]
fn needs(rule: Rule, recorded: &[&str], holds: impl Fn(&mut Replay) -> bool) {
    let without =
        |rule: Option<Rule>| holds(&mut Replay { rules: Rules::without(rule), ..replay_of(recorded) });
    assert!(without(None), "the promise is broken");
    assert!(!without(Some(rule)), "the promise does not need {rule:?}");
}

fn replay_of(steps: &[&str]) -> Replay {
    let results = steps.iter().map(|name| entry(Sort::Step, name));
    Replay::of([Entry::input(Payload::unit(), 0)].into_iter().chain(results).collect())
}

fn entry(sort: Sort, name: &str) -> Entry {
    Entry::arrived(sort, name.to_owned(), Payload::unit(), 0)
}

fn step(replay: &mut Replay, name: &str) -> Id {
    replay.begin(name, Sort::Step, true).unwrap()
}

fn is_done(replay: &mut Replay, id: &Id) -> bool {
    matches!(replay.poll(id, Waker::noop()), Poll::Ready(Decision::Done(_)))
}

fn runs_any(replay: &mut Replay) -> bool {
    replay.rest() == Rest::Settled && replay.allow()
}

#[test]
fn a_race_has_the_winner_that_it_had_the_first_time() {
    needs(Rule::JournalOrder, &["ship", "refund"], |replay| {
        let [refund, ship] = ["refund", "ship"].map(|name| step(replay, name));
        replay.rest();
        !is_done(replay, &refund) && is_done(replay, &ship)
    });
}

#[test]
fn a_select_never_finds_two_results() {
    needs(Rule::OneResultAtATime, &["kept", "other"], |replay| {
        let [kept, other] = ["kept", "other"].map(|name| step(replay, name));
        replay.rest();
        replay.rest();
        is_done(replay, &kept) != is_done(replay, &other)
    });
}

#[test]
fn a_step_waits_for_the_commit_of_what_led_to_it() {
    needs(Rule::CommitBeforeRun, &[], |replay| {
        replay.begin_turn();
        step(replay, "pay");
        let is_early = runs_any(replay);
        replay.decide_turn(true);
        !is_early && runs_any(replay)
    });
}

#[test]
fn a_deposed_leader_runs_no_step() {
    needs(Rule::StopWhenDeposed, &[], |replay| {
        replay.begin_turn();
        step(replay, "pay");
        replay.decide_turn(false);
        !runs_any(replay)
    });
}

#[test]
fn a_transaction_completes_only_after_its_commit() {
    needs(Rule::HoldForTransaction, &[], |replay| {
        replay.begin("transfer", Sort::Transaction, true).unwrap();
        replay.begin_turn();
        replay.hold_for_turn();
        replay.push(entry(Sort::Transaction, "transfer"));
        let before = replay.rest();
        replay.decide_turn(true);
        [before, replay.rest()] == [Rest::Held, Rest::Completed]
    });
}

#[test]
fn a_cancellation_lets_the_function_reach_the_payment_that_it_must_refund() {
    needs(Rule::SpareInserted, &["pay"], |replay| {
        replay.end_turn(&BTreeMap::new(), true);
        step(replay, "added");
        replay.to_cancel().is_empty()
    });
}

#[test]
fn a_wait_that_is_dropped_loses_no_signal() {
    let mut replay = replay_of(&[]);
    replay.push(entry(Sort::Signal, "go"));
    let dropped = replay.begin("go", Sort::Wait, true).unwrap();
    assert_eq!(replay.rest(), Rest::Completed);
    replay.withdraw(&dropped, false);
    let next = replay.begin("go", Sort::Wait, true).unwrap();
    assert_eq!(replay.rest(), Rest::Completed);
    assert!(is_done(&mut replay, &next));
    assert_eq!(replay.unread_bytes(), 0);
}

#[test]
fn an_operation_that_has_changed_its_sort_pauses_the_run() {
    let mut replay = replay_of(&["pay"]);
    let sleep = replay.begin("pay", Sort::Sleep, true).unwrap();
    replay.rest();
    assert!(!is_done(&mut replay, &sleep));
    let reason = "`pay` was recorded as a step, and is now a sleep".to_owned();
    assert_eq!(replay.rest(), Rest::Stopped(End::Paused(reason)));
}
