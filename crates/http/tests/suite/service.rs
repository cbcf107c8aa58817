//! A small service, and a client of its router.
#![expect(unreachable_pub, reason = "the types of a `pub` method must be `pub` too")]

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Request};
use clusterluck::app::prelude::*;
use clusterluck::sim::{SECOND, Simulation, World};
use http_api::{AnyJson, Api};
use http_body_util::BodyExt;
use rust_decimal::Decimal;
use schemars::JsonSchema;
use serde_json::Value;
use tower_service::Service;
use workflow::names::{Task, View};

pub(super) const ACCOUNTS: Server<Account> = Server::named("accounts");
pub(super) const NOTES: Field<Log<String>> = field!(ACCOUNTS, notes);
pub(super) const ORDERS: Flow<Order, String> = Flow::named("orders");
pub(super) const JOBS: Flow<u32, Option<u32>> = Flow::named("jobs");
const STAGE: View<String> = ORDERS.view();
pub(super) const SHIPPED: Signal<String> = Signal::named("shipped");
const DOUBLE: Task<u32, Option<u32>> = Task::named("double");

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Account {
    balance: Decimal,
    notes: Log<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Overdrawn {
    by: Decimal,
}

#[derive(Serialize, Deserialize)]
pub struct WithoutSchema {
    any: Value,
    friend: Option<DurableAddr<Account>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(super) struct Order {
    price: Decimal,
    #[serde(default)]
    items: HashMap<u32, u64>,
}

#[clusterluck::server]
impl Account {
    /// Returns the balance.
    pub async fn add(&mut self, amount: Decimal, note: Option<String>) -> Result<Decimal, Overdrawn> {
        self.balance += amount;
        if let Some(note) = note {
            self.notes.push(note);
        }
        if self.balance < Decimal::ZERO { Err(Overdrawn { by: -self.balance }) } else { Ok(self.balance) }
    }

    pub async fn forget(&mut self) {
        self.notes.keep_last(1);
    }

    pub async fn echo(&self, value: WithoutSchema) -> WithoutSchema {
        value
    }

    pub async fn context(&self, cx: &mut Cx<Self>) -> (String, Option<String>) {
        (cx.key().to_owned(), genserver::trace::current().map(|context| context.to_string()))
    }

    pub async fn crash(&self, _reply: ReplyTo<()>) -> Outcome {
        Outcome::fail("/secret/path")
    }

    pub async fn linger(&mut self) {
        pass(8).await;
        self.balance += Decimal::ONE;
    }

    fn pin(&self) -> u32 {
        4711
    }

    pub(crate) async fn audit(&self) -> Decimal {
        self.balance
    }

    #[cast]
    pub async fn reset(&mut self) {
        self.balance = Decimal::ZERO;
    }
}

pub(super) async fn order(wf: Workflow, order: Order) -> Result<String, Failure> {
    if order.price.is_zero() {
        return Err(Failure::permanent("/secret/path"));
    }
    wf.set_view(STAGE, &"paid".to_owned());
    wf.step("pack\n", async |step| step.emit(&order.items).await).await?;
    let parcels = [wf.receive(SHIPPED).await?, wf.receive(SHIPPED).await?];
    wf.set_view(STAGE, &"shipped".to_owned());
    Ok(parcels.concat())
}

async fn job(wf: Workflow, number: u32) -> Result<Option<u32>, Failure> {
    wf.task("double", DOUBLE, &number).abandon_after(60 * SECOND).await
}

pub(super) fn api(node: &Node) -> Api {
    node.http()
        .server(ACCOUNTS)
        .follow(NOTES)
        .view(STAGE)
        .workflow(ORDERS)
        .signal(ORDERS, SHIPPED)
        .workflow(AnyJson(JOBS))
        .tasks(DOUBLE)
}

pub(super) async fn pass(seconds: u32) {
    tokio::time::sleep(seconds * SECOND).await;
}

type Test = dyn Fn(Arc<Node>) -> netkernel::BoxFuture<'static, ()> + Send + Sync;

pub(super) fn on_node<F: Future<Output = ()> + Send + 'static>(
    test: impl Fn(Arc<Node>, Http) -> F + Copy + Send + Sync + 'static,
) {
    on_app(app, move |node| test(Arc::clone(&node), Http::open(api(&node))));
}

pub(super) fn on_app<F: Future<Output = ()> + Send + 'static>(
    app: fn() -> App,
    test: impl Fn(Arc<Node>) -> F + Send + Sync + 'static,
) {
    simulate(app, Arc::new(move |node| Box::pin(test(node))));
}

fn app() -> App {
    let app = App::new().server(ACCOUNTS).workflow(ORDERS, order).signal(ORDERS, SHIPPED);
    app.workflow(JOBS, job).task(DOUBLE, Limits::new()).shards(1)
}

/// It is not generic, so that it is compiled once.
fn simulate(app: fn() -> App, test: Arc<Test>) {
    let simulation = Simulation::new(move |world: World| {
        let test = Arc::clone(&test);
        async move {
            let nodes =
                world.start(1, move |builder: Builder| async move { Ok(app().start(builder).await?) });
            let tested = async move |node: Arc<Node>| {
                node.store().ready(30 * SECOND).await.unwrap();
                test(node).await;
            };
            Ok(nodes.await?.on("n1", tested).await?)
        }
    });
    simulation.self_check(0).watchdog(300 * SECOND).time_limit(3_600 * SECOND).run(0..1);
}

pub(super) struct Http(pub(super) Router);

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
}

impl Http {
    pub(super) fn open(api: Api) -> Self {
        Self(api.allow_anyone().router().unwrap())
    }

    /// `line` is a method and a path. The content type is JSON, unless the headers have another.
    pub(super) async fn send(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: Body,
    ) -> axum::response::Response {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.0
            .clone()
            .call(request.header("content-type", "application/json").body(body).unwrap())
            .await
            .unwrap()
    }

    pub(super) async fn ask_with(
        &self,
        line: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> Answer {
        let (head, body) = self.send(line, headers, body.into()).await.into_parts();
        let text = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
        Answer { status: head.status.as_u16(), headers: head.headers, text }
    }

    pub(super) async fn ask(&self, line: &str, body: &str) -> Answer {
        self.ask_with(line, &[], body.to_owned()).await
    }
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }

    #[track_caller]
    pub(super) fn is(&self, status: u16, text: &str) {
        assert_eq!((self.status, self.text.as_str()), (status, text));
    }

    #[track_caller]
    pub(super) fn fails(&self, status: u16, code: &str) -> &Self {
        assert_eq!(self.status, status, "{}", self.text);
        assert_eq!(self.json()["code"], code, "{}", self.text);
        assert_eq!(self.headers["content-type"], "application/problem+json");
        assert!(!self.text.contains("secret") && !self.text.contains("n1"), "{}", self.text);
        self
    }

    #[track_caller]
    pub(super) fn says(&self, part: &str) {
        assert!(self.text.contains(part), "{}", self.text);
    }
}
