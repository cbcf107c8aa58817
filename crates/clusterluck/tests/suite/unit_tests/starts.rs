//! A key starts once, and a start or signal is never dropped unnoticed.

use std::time::Duration;

use clusterluck::app::Test;
use clusterluck::app::prelude::*;
use clusterluck::durable::{self, Schedule};
use clusterluck::sim::SECOND;
use clusterluck::workflow::{Action, Error, Filter, Kind, Run, Status};

use super::MINUTE;

const DAY: Duration = Duration::from_secs(86_400);

const ORDERS: Flow<String, String> = Flow::named("orders");
const PAID: Signal<u64> = Signal::named("paid");

/// Its result is the idempotency key of its step.
async fn order(wf: Workflow, _: String) -> Result<String, Failure> {
    wf.step("charge", async |step| Ok(step.idempotency_key().to_owned())).await
}

async fn stored_keys(test: &Test, kind: &str) -> Vec<String> {
    test.store().kind::<()>(&format!("workflow:{kind}")).keys("").take(99).await.unwrap()
}

async fn set_aside<I, O>(run: &Run<I, O>) -> Vec<String> {
    let messages = run.set_aside().await.unwrap().into_iter();
    messages
        .map(|message| format!("{} {}", message.signal.as_deref().unwrap_or("start"), message.value))
        .collect()
}

#[tokio::test]
async fn an_expired_key_keeps_a_small_marker_until_it_is_deleted() {
    let test = App::new().workflow(ORDERS, order).test().start().await.unwrap();
    let (run, card) = (test.get(ORDERS).key("acme/17"), "4242".repeat(100));
    let first = run.execute(&card).await.unwrap();
    test.skip(31 * DAY).await;

    assert_eq!(run.start(&card).await, Err(Error::Expired));
    assert_eq!(run.execute(&card).await, Err(Error::Expired));
    assert_eq!(run.start_on(&Schedule::every(DAY), &card).await, Err(Error::Expired));
    assert_eq!(run.describe().await, Err(Error::NotFound));
    let marker = test.store().kind::<()>("workflow:orders").key("acme/17").inspect().await.unwrap();
    assert!(marker.pending.is_empty() && marker.collections.is_empty(), "{marker:?}");
    let state = marker.state.unwrap();
    assert!(state.bytes <= 100 && !state.json.as_ref().unwrap().contains("4242"), "{state:?}");
    assert_eq!(test.get(ORDERS).list(Status::Completed).take(1).await.unwrap(), []);
    assert_eq!(test.get(ORDERS).matching(Filter::new()).count().await, Ok(0));

    let tally =
        test.get(ORDERS).matching(Filter::new().prefix("acme/")).apply(&Action::Delete).await.unwrap();
    assert_eq!((tally.changed, stored_keys(&test, "orders").await), (1, Vec::new()));
    test.skip(31 * DAY).await;
    let second = run.execute(&card).await.unwrap();
    assert_eq!(run.delete().await, Ok(true));
    let third = run.execute(&card).await.unwrap();
    assert!(first != second && second != third && first != third);
}

#[tokio::test]
async fn a_retention_of_the_program_frees_a_key_for_other_idempotency_keys() {
    let kind = Kind::new(order).retention(10 * MINUTE);
    let test = App::new().workflow_with(ORDERS, kind).test().start().await.unwrap();
    let (run, mut keys) = (test.get(ORDERS).key("17"), std::collections::BTreeSet::new());
    for life in 0..12 {
        assert!(keys.insert(run.execute(&String::new()).await.unwrap()), "life {life}");
        match life % 3 {
            0 => test.skip(10 * MINUTE + SECOND).await,
            _ => assert_eq!(run.delete().await, Ok(true)),
        }
        assert_eq!(stored_keys(&test, "orders").await, [""; 0]);
    }
}

#[tokio::test]
async fn children_and_scheduled_runs_leave_no_marker() {
    const CARTS: Flow<(), String> = Flow::named("carts");
    async fn cart(wf: Workflow, (): ()) -> Result<String, Failure> {
        wf.child("order", &wf.get(ORDERS), &String::new()).await
    }
    let test = App::new().workflow(ORDERS, order).workflow(CARTS, cart).test().start().await.unwrap();
    test.get(CARTS).key("a").execute(&()).await.unwrap();
    let schedule = test.get(ORDERS).key("daily");
    schedule.start_on(&Schedule::every(DAY), &String::new()).await.unwrap();
    test.skip(DAY + MINUTE).await;
    schedule.cancel().await.unwrap();
    assert_eq!(stored_keys(&test, "orders").await.len(), 3);
    test.skip(31 * DAY).await;
    assert_eq!(stored_keys(&test, "orders").await, [""; 0]);
}

#[tokio::test]
async fn the_idempotency_key_of_a_signal_lasts_as_long_as_its_run() {
    const INVOICES: Flow<u64, u64> = Flow::named("invoices");
    async fn invoice(wf: Workflow, paid: u64) -> Result<u64, Failure> {
        let paid = paid + wf.receive(PAID).await?;
        if paid < 1_000 { wf.restart(&paid).await } else { Ok(paid) }
    }
    let test = App::new().workflow(INVOICES, invoice).test().start().await.unwrap();
    let run = test.get(INVOICES).key("a");
    let pay = async |cents: u64, event: &str| run.send(PAID, &cents).idempotency_key(event).await;
    run.start(&0).await.unwrap();
    pay(500, "1").await.unwrap();
    test.skip(40 * DAY).await;
    assert_eq!(pay(400, "1").await, Err(durable::Error::IdempotencyKeyReused.into()));
    assert_eq!([pay(500, "1").await, pay(600, "2").await], [Ok(()), Ok(())]);
    assert_eq!(run.result().await, Ok(1_100));
    test.skip(29 * DAY).await;
    assert_eq!([pay(600, "2").await, pay(1, "3").await], [Ok(()), Err(Error::Ended(Status::Completed))]);

    run.delete().await.unwrap();
    run.start(&900).await.unwrap();
    pay(500, "1").await.unwrap();
    assert_eq!(run.result().await, Ok(1_400));
}

#[tokio::test]
async fn a_run_that_starts_a_taken_key_gets_the_error() {
    const RETURNS: Flow<String, ()> = Flow::named("returns");
    async fn give_back(wf: Workflow, item: String) -> Result<(), Failure> {
        wf.start("refund", &wf.get(ORDERS).key("17"), &item).await
    }
    let test = App::new().workflow(ORDERS, order).workflow(RETURNS, give_back).test().start().await.unwrap();
    let give = async |key: &str, item: &str| {
        let result = test.get(RETURNS).key(key).execute(&item.to_owned()).await;
        test.skip(MINUTE).await;
        result.map_err(|error| error.to_string())
    };
    assert_eq!([give("a", "shoes").await, give("b", "shoes").await], [Ok(()), Ok(())]);
    assert!(
        give("c", "hat")
            .await
            .unwrap_err()
            .contains("`orders/17` was not started: the run was already started")
    );
    test.skip(31 * DAY).await;
    assert!(give("d", "shoes").await.unwrap_err().contains("has expired: `delete` it"));
}

#[derive(Serialize, Deserialize)]
struct Old {
    days: u32,
}

#[derive(Serialize, Deserialize)]
struct New {
    days: u32,
    dry_run: bool,
}

const OLD: Flow<Old, u32> = Flow::named("purges");
const NEW: Flow<New, u32> = Flow::named("purges");
const OLD_GO: Signal<Old> = Signal::named("go");
const NEW_GO: Signal<New> = Signal::named("go");
const DRY_RUN: New = New { days: 30, dry_run: true };
const HOOKS: Server<Hook> = Server::named("hooks");

/// It sends what a newer build would.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Hook;

#[clusterluck::server]
impl Hook {
    async fn begin(&mut self, key: String, cx: &mut Cx<Self>) {
        cx.get(NEW).key(key).start_from(cx, &DRY_RUN).unwrap();
    }

    async fn go(&mut self, key: String, times: u32, cx: &mut Cx<Self>) {
        for _ in 0..times {
            cx.get(NEW).key(&key).send_from(cx, NEW_GO, &DRY_RUN).unwrap();
        }
    }
}

async fn purge(wf: Workflow, input: Old) -> Result<u32, Failure> {
    Ok(input.days + wf.receive(OLD_GO).await?.days)
}

#[tokio::test]
async fn an_unknown_field_is_rejected_from_every_sender() {
    let test =
        App::new().server(HOOKS).workflow(OLD, purge).signal(OLD, OLD_GO).test().start().await.unwrap();
    let (run, hook) = (test.get(NEW).key("a"), test.get(HOOKS).key("h"));
    let is_rejected = |error: Error| error.to_string().ends_with("has the unknown field `dry_run`");
    assert!(is_rejected(run.start(&DRY_RUN).await.unwrap_err()));
    assert!(is_rejected(run.start_on(&Schedule::every(DAY), &DRY_RUN).await.unwrap_err()));

    hook.begin("a".to_owned()).await.unwrap();
    hook.go("a".to_owned(), 1).await.unwrap();
    test.skip(MINUTE).await;
    assert!(is_rejected(run.send(NEW_GO, &DRY_RUN).await.unwrap_err()));
    assert_eq!(set_aside(&run).await, [r#"go {"days":30,"dry_run":true}"#]);
    let paused = test.get(NEW).matching(Filter::new().status(Status::Paused));
    assert_eq!(paused.apply(&Action::Accept).await.unwrap().unchanged, 1);
    run.retry().await.unwrap();
    assert!(run.describe().await.unwrap().reason.unwrap().contains("the unknown field `dry_run`"));
    assert_eq!(run.accept().await, Ok(true));
    run.send(OLD_GO, &Old { days: 1 }).await.unwrap();
    assert_eq!(run.result().await, Ok(31));
}

#[tokio::test]
async fn the_wait_for_an_undeclared_signal_sets_one_with_an_unknown_field_aside() {
    let test = App::new().workflow(OLD, purge).test().start().await.unwrap();
    let run = test.get(OLD).key("a");
    run.start(&Old { days: 0 }).await.unwrap();
    run.send(NEW_GO, &DRY_RUN).await.unwrap();
    run.send(OLD_GO, &Old { days: 1 }).await.unwrap();
    assert_eq!(run.result().await, Ok(1));
    assert!(run.describe().await.unwrap().warning.unwrap().text.contains("the unknown field `dry_run`"));
}

#[tokio::test]
async fn rejected_messages_stay_until_they_are_discarded_and_block_nothing() {
    let kind = Kind::new(async |_, new: New| Ok(new.days)).retention(10 * MINUTE);
    let test = App::new().server(HOOKS).workflow_with(NEW, kind).test().start().await.unwrap();
    let (runs, hook) = (test.get(NEW), test.get(HOOKS).key("h"));
    let reports = async || {
        Vec::from_iter(runs.set_aside().take(9).await.unwrap().into_iter().map(|((_, text), _)| text))
    };
    let (taken, never) = (runs.key("taken"), runs.key("never"));
    taken.start(&New { days: 1, dry_run: false }).idempotency_key("once").await.unwrap();
    hook.begin("taken".to_owned()).await.unwrap();
    hook.go("never".to_owned(), 300).await.unwrap();
    test.skip(100 * DAY).await;

    assert_eq!(set_aside(&taken).await, [r#"start {"days":30,"dry_run":true}"#]);
    assert_eq!(set_aside(&never).await.len(), 256);
    let [of_taken, of_never] = &reports().await[..] else { panic!("each key has a report") };
    assert_eq!(of_taken, "a start was rejected: the run was already started with another input");
    assert!(of_never.ends_with("and 255 more; and 44 that found no room, and are lost"), "{of_never}");
    assert_eq!(taken.start(&DRY_RUN).idempotency_key("once").await, Ok(true));

    assert_eq!(taken.delete().await, Ok(true));
    assert_eq!(runs.matching(Filter::new()).apply(&Action::DiscardSetAside).await.unwrap().changed, 1);
    assert_eq!((reports().await, stored_keys(&test, "purges").await), (Vec::new(), Vec::new()));
}

#[tokio::test]
async fn a_filter_selects_all_open_runs() {
    let test = App::new().server(HOOKS).workflow(OLD, purge).test().start().await.unwrap();
    let runs = test.get(OLD);
    for key in ["waiting", "ended"] {
        runs.key(key).start(&Old { days: 1 }).await.unwrap();
    }
    runs.key("ended").terminate().await.unwrap();
    runs.key("schedule").start_on(&Schedule::every(DAY), &Old { days: 1 }).await.unwrap();
    test.get(HOOKS).key("h").begin("paused".to_owned()).await.unwrap();
    test.skip(MINUTE).await;

    let (mut open, mut keys) = (runs.matching(Filter::new().open()), Vec::new());
    while let Some(page) = open.next_page(1).await.unwrap() {
        keys.extend(page);
    }
    assert_eq!(keys, ["waiting", "paused"]);
    assert_eq!(runs.matching(Filter::new().open()).apply(&Action::Cancel).await.unwrap().changed, 2);
    test.skip(MINUTE).await;
    assert_eq!(runs.matching(Filter::new().open()).count().await, Ok(0));
}
