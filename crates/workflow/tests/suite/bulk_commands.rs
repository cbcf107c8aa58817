//! A bulk command changes each run once, and an erasure leaves nothing.

use durable::Store;
use genserver::{Cx, GenServer, HandleCall, Outcome as Turn, ReplyTo, Request, Wire};
use netkernel::host;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Action, Error, Failure, Filter, Resume, Resumed, Status, Tally, Workflow};

use super::flows::*;
use super::versions::from_version;

const RUNS: u64 = 12;

/// Its first `failures` charges fail.
async fn order(wf: Workflow, Outside { ran, .. }: Outside, failures: u64) -> Outcome {
    let charge = wf.step("charge", async |_| match ran.note(wf.key()) as u64 > failures {
        true => Ok(String::new()),
        false => Err(Failure::refused("wrong currency")),
    });
    charge.await
}

async fn execute_all(store: &Store, failures: u64) {
    for nth in 0..RUNS {
        run(store, &format!("a/{nth}")).execute(&failures).await.ok();
    }
}

#[track_caller]
fn assert_each_ran(ran: &Ran, times: usize) {
    let counts = Vec::from_iter((0..RUNS).map(|nth| ran.count(&format!("a/{nth}"))));
    assert!(counts.iter().all(|count| *count == times), "{counts:?}, expected {times}");
}

fn rewind() -> Action {
    Action::Resume(Resume::new().from("charge"))
}

fn recent() -> Filter {
    Filter::new().since(host::time_of_day() - 7_200 * SECOND)
}

async fn apply(store: &Store, filter: Filter, action: &Action) -> Result<(u64, u64, u64), Error> {
    let tally = flows(store).matching(filter).apply(action).await?;
    pass(1).await;
    Ok((tally.changed, tally.unchanged, tally.refused))
}

/// Changes five runs, and vanishes.
async fn interrupt(store: &Store, filter: Filter, action: &Action) -> Result<(), Error> {
    let mut selection = flows(store).matching(filter);
    let mut tally = Tally::default();
    while tally.changed == 0 {
        assert!(selection.apply_to_page(action, 5, &mut tally).await?);
    }
    pass(1).await;
    Ok(())
}

fn on_store<T: Future<Output = sim::Result> + Send + 'static>(test: fn(Store, Ran) -> T) {
    on_strict(
        order,
        defaults,
        move |site, ran| async move { site.with(move |store| test(store, ran)).await },
    );
}

#[test]
fn a_rewind_by_time_changes_each_run_once_and_so_does_the_next() {
    on_store(|store, ran| async move {
        execute_all(&store, 1).await;
        for times in [2, 3] {
            assert_eq!(apply(&store, recent(), &rewind()).await?, (RUNS, 0, 0));
            assert_each_ran(&ran, times);
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_command_that_is_repeated_after_an_interruption_changes_the_rest_as_its_dry_run_says() {
    on_store(|store, ran| async move {
        execute_all(&store, 99).await;
        let filters: [fn() -> Filter; 4] =
            [recent, Filter::new, || Filter::new().prefix("a/"), || recent().status(Status::Failed)];
        let mut times = 1;
        for filter in filters {
            for choices in [Resume::new(), Resume::new().from("charge")] {
                interrupt(&store, filter(), &Action::Resume(choices.clone())).await?;
                for choices in [choices.clone().dry_run(), choices] {
                    assert_eq!(apply(&store, filter(), &Action::Resume(choices)).await?, (RUNS - 5, 5, 0));
                }
                times += 1;
                assert_each_ran(&ran, times);
            }
        }
        Ok(())
    });
}

#[test]
fn a_narrower_command_does_not_finish_an_interrupted_one() {
    on_store(|store, ran| async move {
        execute_all(&store, 0).await;
        interrupt(&store, recent(), &rewind()).await?;
        let an_hour_ago = host::time_of_day() - 3_600 * SECOND;
        for filter in [recent().until(an_hour_ago), recent().since(an_hour_ago), recent()] {
            apply(&store, filter, &rewind()).await?;
        }
        assert_each_ran(&ran, 2);
        Ok(())
    });
}

#[test]
fn two_interleaved_commands_change_each_run_once_each() {
    on_store(|store, ran| async move {
        execute_all(&store, 0).await;
        let filters = [recent(), Filter::new().prefix("a/")];
        for filter in filters.clone() {
            interrupt(&store, filter, &rewind()).await?;
        }
        for filter in filters {
            apply(&store, filter, &rewind()).await?;
        }
        assert_each_ran(&ran, 3);
        Ok(())
    });
}

#[test]
fn a_last_page_that_is_sent_again_changes_nothing() {
    on_store(|store, ran| async move {
        execute_all(&store, 0).await;
        let mut first = flows(&store).matching(Filter::new());
        first.apply_to_page(&rewind(), 5, &mut Tally::default()).await?;
        for changed in [RUNS - 5, 0] {
            let rest = flows(&store).matching(Filter::new()).after(&first.cursor().unwrap())?;
            assert_eq!(rest.apply(&rewind()).await?.changed, changed);
            pass(1).await;
        }
        assert_each_ran(&ran, 2);
        Ok(())
    });
}

#[test]
fn a_command_that_was_interrupted_at_version_3_is_continued() {
    // All runs have completed, and a rewind of them was interrupted.
    from_version(
        (3, "interrupted-command"),
        |ran| declared(ran, order, defaults),
        async move |site, ran| {
            site.with(async |store| apply(&store, recent(), &rewind()).await).await?;
            assert_each_ran(&ran, 2);
            Ok(())
        },
    );
}

#[test]
fn a_named_command_changes_a_run_once_whatever_its_filter_and_answers() {
    on_store(|store, ran| async move {
        execute_all(&store, 0).await;
        let answered = Action::Resume(Resume::new().from("charge").keep("alert"));
        for (id, filter, action, expected) in [
            ("first", Filter::new().prefix("a/1"), rewind(), (3, 0)),
            ("first", recent(), answered, (RUNS - 3, 3)),
            ("second", recent(), rewind(), (RUNS, 0)),
            ("first", recent(), rewind(), (0, RUNS)),
        ] {
            let tally = flows(&store).matching(filter).command_id(id).apply(&action).await?;
            assert_eq!((tally.changed, tally.already_changed), expected);
            pass(1).await;
        }
        assert_each_ran(&ran, 3);
        let stored = store.kind::<()>("workflow:flows").key("a/1").inspect().await?.state.unwrap();
        assert_eq!(stored.json.unwrap().contains("commands"), store.status().unwrap().version >= 4);
        Ok(())
    });
}

#[test]
fn a_repeat_that_answers_a_question_makes_no_new_command() {
    on_store(|store, ran| async move {
        execute_all(&store, 99).await;
        let first = Resume::new().repeat("charge");
        for (choices, skipped) in [(first.clone(), 0), (first.repeat("failed:charge"), RUNS)] {
            let named = flows(&store).matching(recent()).command_id("ticket");
            assert_eq!(named.apply(&Action::Resume(choices)).await?.already_changed, skipped);
            pass(1).await;
        }
        assert_each_ran(&ran, 2);
        Ok(())
    });
}

#[test]
fn a_rewind_has_not_finished_if_its_caller_has_vanished_during_its_last_runs() {
    on_store(|store, ran| async move {
        execute_all(&store, 0).await;
        let mut vanished = flows(&store).matching(recent());
        vanished.apply_to_page(&rewind(), 99, &mut Tally::default()).await?;
        pass(1).await;
        let mut repeated = flows(&store).matching(recent());
        repeated.apply_to_page(&rewind(), 99, &mut Tally::default()).await?;
        pass(1).await;
        assert_each_ran(&ran, 2);

        let last_page = flows(&store).matching(recent()).after(&repeated.cursor().unwrap())?;
        assert_eq!(last_page.apply(&rewind()).await?, Tally::default());
        assert_eq!(apply(&store, recent(), &rewind()).await?, (RUNS, 0, 0));
        Ok(())
    });
}

#[test]
fn a_lenient_run_that_gets_its_label_again_is_cancelled_once() {
    async fn stubborn(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        for _ in 0..3 {
            wf.set_label("approval");
            wf.receive(Signal::<()>::named("never")).await.ok();
            wf.set_label("refund");
            ran.step(&wf, wf.key()).await?;
        }
        Ok(String::new())
    }
    with_flows(stubborn, Flow::lenient, async |store, ran| {
        for nth in 0..RUNS {
            run(&store, &format!("a/{nth}")).start(&0).await?;
        }
        pass(1).await;
        let labelled = Filter::new().label("approval");
        interrupt(&store, labelled.clone(), &Action::Cancel).await?;
        let mut selection = flows(&store).matching(labelled);
        let mut tally = Tally::default();
        while selection.apply_to_page(&Action::Cancel, 2, &mut tally).await? {
            pass(1).await;
        }
        assert_eq!((tally.changed, tally.unchanged), (RUNS - 5, 5));
        assert_each_ran(&ran, 1);
        Ok(())
    });
}

#[test]
fn a_list_by_time_has_each_run_once_while_their_statuses_change() {
    with_flows(order, defaults, async |store, _| {
        execute_all(&store, 1).await;
        let mut selection = flows(&store).matching(recent());
        let mut listed = 0;
        while let Some(keys) = selection.next_page(5).await? {
            for key in keys {
                run(&store, &key).resume().await.ok();
                listed += 1;
            }
            pass(1).await;
        }
        assert_eq!(listed, RUNS);
        Ok(())
    });
}

/// The message of a client of release 0.1.4.
#[derive(Serialize, Deserialize)]
struct IfMatching(Filter, Action);

impl Wire for IfMatching {
    const TAG: &'static str = "workflow.if_matching";
}

impl Request for IfMatching {
    type Reply = Result<Option<bool>, Error>;
}

struct ReleasedRun;

impl GenServer for ReleasedRun {}

impl HandleCall<IfMatching> for ReleasedRun {
    async fn call(
        &mut self,
        _: IfMatching,
        _: ReplyTo<Result<Option<bool>, Error>>,
        _: &mut Cx<Self>,
    ) -> Turn {
        unreachable!("it only gives the address its type")
    }
}

impl HandleCall<Resume> for ReleasedRun {
    async fn call(&mut self, _: Resume, _: ReplyTo<Result<Resumed, Error>>, _: &mut Cx<Self>) -> Turn {
        unreachable!("it only gives the address its type")
    }
}

#[test]
fn the_commands_of_a_client_of_0_1_4_fail_with_the_way_to_upgrade() {
    on_store(|store, ran| async move {
        run(&store, "a").execute(&1).await.unwrap_err();
        let address = store.kind::<ReleasedRun>("workflow:flows").key("a");
        let in_bulk = address.call(IfMatching(Filter::new(), rewind())).await?.unwrap_err();
        let alone = address.call(Resume::new()).await?.unwrap_err();
        for error in [in_bulk, alone].map(|error| error.to_string()) {
            assert!(error.contains("release 0.1.4") && error.contains("upgrade"), "{error}");
        }
        pass(1).await;
        assert_eq!(ran.count("a"), 1);
        Ok(())
    });
}

#[test]
fn an_erasure_also_deletes_a_run_that_begins_behind_its_cursor() {
    on_store(|store, _| async move {
        execute_all(&store, 0).await;
        let tenant = || flows(&store).matching(Filter::new().prefix("a/"));
        let mut first = tenant();
        first.apply_to_page(&Action::Delete, 5, &mut Tally::default()).await?;
        for key in ["a/0", "b"] {
            run(&store, key).start(&0).await?;
        }
        let tally = tenant().after(&first.cursor().unwrap())?.apply(&Action::Delete).await?;
        assert_eq!(tally.changed, RUNS - 5 + 1);
        assert_eq!(flows(&store).matching(Filter::new()).next_page(99).await?.unwrap(), ["b"]);
        Ok(())
    });
}

#[test]
fn a_deletion_from_a_cursor_spares_the_runs_before_it() {
    with_flows(order, defaults, async |store, _| {
        execute_all(&store, 0).await;
        let mut selection = flows(&store).matching(Filter::new().prefix("a/"));
        selection.next_page(5).await?;
        assert_eq!(selection.apply(&Action::Delete).await?.changed, RUNS - 5);
        Ok(())
    });
}
