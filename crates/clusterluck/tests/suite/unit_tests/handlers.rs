//! An effect of a handler commits with its turn, or is refused.

use std::sync::{Arc, OnceLock};

use clusterluck::app::Test;
use clusterluck::app::prelude::*;
use clusterluck::durable::{Caller, Error, Map};
use clusterluck::sim::SECOND;
use serde::{Deserialize, Serialize};

const ACCOUNTS: Server<Account> = Server::named("accounts");
const FLAGS: Register<u64> = Register::named("flags");
const FLOW: Flow<(), u64> = Flow::named("flow");
const APPROVAL: Signal<u64> = Signal::named("approval");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Account {
    cents: i64,
    notes: Map<u8, u8>,
}

/// What a handler does to the key `bob`, or to a register or a run of that name.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Act {
    Add,
    AddOnce,
    Cast,
    Insert,
    Remind,
    Send,
    Delete,
    DeletePrefix,
    Transact,
    TransactOnce,
    SetFlag,
    RemoveFlag,
    Start,
    Signal,
    Cancel,
    Balance,
    BalanceOnce,
    Balances,
    Overdraw,
    GetFlag,
    Describe,
    Result,
}

#[clusterluck::server]
impl Account {
    fn add(&mut self, cents: i64) -> Result<i64, String> {
        self.cents += cents;
        if self.cents < 0 { Err("no funds".to_owned()) } else { Ok(self.cents) }
    }

    #[cast]
    fn credit(&mut self, cents: i64) {
        self.cents += cents;
    }

    fn balance(&self) -> i64 {
        self.cents
    }

    async fn note(&mut self) {
        self.notes.insert(1, 1).await;
    }

    fn credit_later(&self, cx: &mut Cx<Self>) {
        cx.remind("later", SECOND, AccountCredit { cents: 1 });
    }

    fn forward(&self, cx: &mut Cx<Self>) {
        let bob = cx.get(ACCOUNTS).key("bob");
        cx.send(&bob, AccountCredit { cents: 1 });
    }

    fn add_in_a_task(&self, cx: &mut Cx<Self>) {
        let bob = cx.get(ACCOUNTS).key("bob");
        cx.spawn(async move { drop(bob.add(1).await) });
    }

    fn set_flag(&self, value: Option<u64>, cx: &mut Cx<Self>) {
        match value {
            Some(value) => FLAGS.set(cx, "bob", &value),
            None => FLAGS.remove(cx, "bob"),
        }
    }

    /// Replies with the error of the request.
    async fn act(&self, act: Act, cx: &mut Cx<Self>) -> Option<String> {
        request(act, cx).await.err().map(|error| error.to_string())
    }
}

async fn request(act: Act, cx: &mut Cx<Account>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (accounts, flags, runs) = (cx.get(ACCOUNTS), cx.get(FLAGS), cx.get(FLOW));
    let (bob, eve) = (accounts.key("bob"), accounts.key("eve"));
    let store = cx.resource::<Arc<OnceLock<Caller>>>();
    let store = store.and_then(|store| store.get()).expect("`start` has set it").clone();
    match act {
        Act::Add => _ = bob.add(1).await?,
        Act::AddOnce => _ = bob.add(1).idempotency_key("once").await?,
        Act::Cast => bob.credit(1).await?,
        Act::Insert => bob.note().await?,
        Act::Remind => bob.credit_later().await?,
        Act::Send => eve.forward().await?,
        Act::Delete => _ = bob.delete().await?,
        Act::DeletePrefix => _ = accounts.delete_prefix("bob").await?,
        Act::Transact => _ = store.atomically((bob.add(1), eve.balance())).await?,
        Act::TransactOnce => _ = store.atomically((bob.add(1), eve.add(1))).idempotency_key("both").await?,
        Act::SetFlag => _ = flags.set("bob", 2).await?,
        Act::RemoveFlag => _ = flags.remove("bob").await?,
        Act::Start => _ = runs.key("new").start(&()).await?,
        Act::Signal => runs.key("bob").send(APPROVAL, &1).await?,
        Act::Cancel => _ = runs.key("bob").cancel().await?,
        Act::Balance => assert_eq!(bob.balance().await?, 100),
        Act::BalanceOnce => assert_eq!(bob.balance().idempotency_key("read").await?, 100),
        Act::Balances => assert_eq!(store.atomically((bob.balance(), eve.balance())).await?, Ok((100, 0))),
        Act::Overdraw => assert!(bob.add(-101).await?.is_err()),
        Act::GetFlag => assert_eq!(flags.get("bob").await?.into_value(), Some(1)),
        Act::Describe => _ = runs.key("bob").describe().await?,
        Act::Result => assert_eq!(runs.key("ended").result().await?, 7),
    }
    Ok(())
}

async fn approve(wf: Workflow, (): ()) -> Result<u64, Failure> {
    wf.receive(APPROVAL).await
}

async fn start() -> Test {
    let store = Arc::new(OnceLock::<Caller>::new());
    let app = App::new().server(ACCOUNTS).register(FLAGS).workflow(FLOW, approve).signal(FLOW, APPROVAL);
    let test = app.resource(Arc::clone(&store)).shards(4).test().start().await.unwrap();
    store.get_or_init(|| Caller::clone(test.store()));
    test.get(ACCOUNTS).key("bob").add(100).await.unwrap().unwrap();
    test.get(FLAGS).set("bob", 1).await.unwrap();
    for key in ["bob", "ended"] {
        test.get(FLOW).key(key).start(&()).await.unwrap();
    }
    test.get(FLOW).key("ended").send(APPROVAL, &7).await.unwrap();
    test
}

async fn act(test: &Test, act: Act) -> Option<String> {
    test.get(ACCOUNTS).key("ada").act(act).await.unwrap()
}

#[tokio::test]
async fn a_request_that_a_handler_awaits_changes_nothing() {
    use Act::*;
    let test = start().await;
    let of_keys = [Add, AddOnce, Cast, Insert, Remind, Send, Delete, DeletePrefix, Transact, TransactOnce];
    for change in of_keys.into_iter().chain([SetFlag, RemoveFlag, Start, Signal, Cancel]) {
        let error = act(&test, change).await.unwrap_or_else(|| panic!("{change:?} has passed"));
        assert!(error.contains("`cx.send(") && error.contains("transaction"), "{change:?}: {error}");
    }
    test.skip(5 * SECOND).await;
    let (bob, eve) = (test.get(ACCOUNTS).key("bob"), test.get(ACCOUNTS).key("eve"));
    assert_eq!(bob.balance().await, Ok(100));
    assert_eq!(test.get(FLAGS).get("bob").await.unwrap().into_value(), Some(1));
    assert!(test.get(FLOW).key("new").describe().await.is_err());
    test.get(FLOW).key("bob").send(APPROVAL, &2).await.unwrap();
    assert_eq!(test.get(FLOW).key("bob").result().await.unwrap(), 2);

    // The idempotency keys are still unused.
    assert_eq!(bob.add(1).idempotency_key("once").await, Ok(Ok(101)));
    let both = test.store().atomically((bob.add(1), eve.add(1))).idempotency_key("both").await;
    assert_eq!(both, Ok(Ok((Ok(102), Ok(1)))));
}

#[tokio::test]
async fn a_handler_reads_keys_registers_and_runs() {
    use Act::*;
    let test = start().await;
    for read in [Balance, BalanceOnce, Balances, Overdraw, GetFlag, Describe, Result] {
        assert_eq!(act(&test, read).await, None, "{read:?}");
    }
}

#[tokio::test]
async fn a_task_of_a_handler_changes_another_key() {
    let test = start().await;
    test.get(ACCOUNTS).key("ada").add_in_a_task().await.unwrap();
    test.skip(SECOND).await;
    assert_eq!(test.get(ACCOUNTS).key("bob").balance().await, Ok(101));
}

#[tokio::test]
async fn a_handler_writes_only_the_registers_that_are_declared_with_its_type() {
    let other_type = App::new().register(Register::<String>::named("flags"));
    for (app, value) in [(App::new(), Some(1)), (App::new(), None), (other_type, Some(1))] {
        let test = app.server(ACCOUNTS).test().start().await.unwrap();
        let error = test.get(ACCOUNTS).key("ada").set_flag(value).await.unwrap_err();
        let Error::RolledBack { reason } = &error else { panic!("{error}") };
        assert!(reason.contains("`.register(") && reason.contains("`flags`"), "{reason}");
    }
}
