//! One value of each shape, through each interface.

use std::sync::Arc;

use clusterluck::durable::names::Server;
use clusterluck::prelude::NodeId;
use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::nodes::VOTERS;
use clusterluck_bench_cluster::objects::Connection;
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::sync::Mutex;

use crate::meter::{Case, Meter};
use crate::program::{Argument, COLD, FLAGS, HOLDERS, Holder, HolderMethods, IN_MEMORY, PASS};
use crate::values::{Document, Recipe, Shape, new_key};

pub async fn measure(meter: &Meter) -> Result<(), Failure> {
    let shapes =
        [Shape::Text, Shape::Plain, Shape::Rich, Shape::Hash, Shape::Json, Shape::Tagged, Shape::Floats];
    let large = shapes.map(|shape| Recipe { shape, bytes: 100_000 });
    for recipe in [Recipe::EMPTY, Recipe { shape: Shape::Rich, bytes: 1_000 }].into_iter().chain(large) {
        let calls = Calls { meter, recipe, callers: if recipe.bytes < 100_000 { KEYS } else { 4 } };
        calls.messages().await?;
        calls.states().await?;
        calls.over_http().await?;
        calls.untyped_runs().await?;
    }
    Ok(())
}

struct Calls<'a> {
    meter: &'a Meter,
    recipe: Recipe,
    callers: usize,
}

impl Calls<'_> {
    fn name(&self, work: &str) -> String {
        format!("{work}/{}", self.recipe.name())
    }

    fn case(&self, work: &str, floor: &str) -> Case {
        Case::new(self.name(work)).floor(self.name(floor)).callers(self.callers)
    }

    async fn messages(&self) -> Result<(), Failure> {
        let Self { meter, recipe, .. } = *self;
        let round_trip = move |_| async move {
            Ok(serde_json::from_str::<Document>(&serde_json::to_string(&recipe.next())?).map(drop)?)
        };
        meter.measure(self.case("serde", "serde").callers(1), round_trip).await?;

        let server = meter.client.addr::<Holder>(&NodeId::new(VOTERS[2])?, IN_MEMORY);
        let take = move |_| {
            let server = server.clone();
            async move { done(server.take(recipe.next()).timeout(PATIENCE)).await }
        };
        meter.measure(self.case("message", "serde"), take).await?;

        let holders = meter.client.get(HOLDERS);
        let holder = move |call: Call| holders.key((call.number % KEYS).to_string());
        let (taking, once, giving) = (holder.clone(), holder.clone(), holder);
        let take = move |call| done(taking(call).take(recipe.next()).timeout(PATIENCE));
        meter.measure(self.case("argument", "serde"), take).await?;
        let take =
            move |call| done(once(call).take(recipe.next()).idempotency_key(new_key()).timeout(PATIENCE));
        meter.measure(self.case("argument-once", "argument"), take).await?;
        let give = move |call| done(giving(call).give(recipe).timeout(PATIENCE));
        meter.measure(self.case("reply", "serde"), give).await?;

        let runs = meter.client.get(PASS);
        meter
            .measure(self.case("run", "write"), move |_| done(runs.key(new_key()).execute(&recipe.next())))
            .await
    }

    async fn states(&self) -> Result<(), Failure> {
        let Self { meter, recipe, .. } = *self;
        let holders_of = async |kind: Server<Holder>, keys: usize, works: &[&str]| {
            let holders = meter.client.get(kind);
            let holder = move |call: Call| holders.key(format!("{}/{}", recipe.name(), call.number % keys));
            if works.iter().any(|work| meter.wants(&self.name(work))) {
                let holder = holder.clone();
                load::run(4, Until::Calls(keys), move |call| {
                    done(holder(call).fill(recipe).timeout(PATIENCE))
                })
                .await?;
            }
            Ok::<_, Failure>(holder)
        };
        let writing = holders_of(HOLDERS, KEYS, &["write", "read"]).await?;
        let reading = writing.clone();
        meter
            .measure(self.case("write", "serde"), move |call| done(writing(call).bump().timeout(PATIENCE)))
            .await?;
        let read = self.case("read", "read").floor("read/empty/0k").callers(KEYS);
        meter.measure(read, move |call| done(reading(call).count().timeout(PATIENCE))).await?;
        let cold = holders_of(COLD, COLD_KEYS, &["load"]).await?;
        meter
            .measure(self.case("load", "serde"), move |call| done(cold(call).count().timeout(PATIENCE)))
            .await?;

        let flags = meter.client.get(FLAGS);
        let set = move |call: Call| {
            done(flags.set(&(call.number % KEYS).to_string(), recipe.next()).timeout(PATIENCE))
        };
        meter.measure(self.case("register", "write"), set).await
    }

    async fn over_http(&self) -> Result<(), Failure> {
        let bodies = (0..BODIES).map(|_| serde_json::to_string(&Argument { document: self.recipe.next() }));
        let documents: Arc<[_]> = bodies.collect::<Result<_, _>>()?;
        let wish: Arc<[_]> = [serde_json::json!({"recipe": self.recipe}).to_string()].into();
        let routes = [
            ("http-hand", "argument", "/hand/{}", &documents, false),
            ("http-call", "http-hand", "/api/servers/holders/{}/take", &documents, false),
            ("http-once", "http-hand", "/api/servers/holders/{}/take", &documents, true),
            ("http-reply", "reply", "/api/servers/holders/{}/give", &wish, false),
            ("http-int64", "http-reply", "/api/servers/holders/{}/give?int64=string", &wish, false),
        ];
        for (work, floor, path, bodies, has_key) in routes {
            let (connections, bodies) = (connect(self.meter, self.callers).await?, Arc::clone(bodies));
            let post = move |Call { caller, number }| {
                let (connections, bodies) = (Arc::clone(&connections), Arc::clone(&bodies));
                let path = path.replace("{}", &(number % KEYS).to_string());
                let headers =
                    if has_key { format!("Idempotency-Key: {}\r\n", new_key()) } else { String::new() };
                async move {
                    connections[caller]
                        .lock()
                        .await
                        .request("POST", &path, &headers, &bodies[number % bodies.len()])
                        .await
                }
            };
            self.meter.measure(self.case(work, floor), post).await?;
        }
        Ok(())
    }

    /// The leader checks such an input against its type, as it does one from Python or the command line.
    async fn untyped_runs(&self) -> Result<(), Failure> {
        let inputs = (0..BODIES).map(|_| serde_json::to_string(&self.recipe.next()));
        let inputs: Arc<[_]> = inputs.collect::<Result<_, _>>()?;
        let connections = connect(self.meter, self.callers).await?;
        let start = move |Call { caller, number }| {
            let (connections, inputs) = (Arc::clone(&connections), Arc::clone(&inputs));
            let path = format!("/api/workflows/pass/{}", new_key());
            async move {
                connections[caller]
                    .lock()
                    .await
                    .request("PUT", &path, "", &inputs[number % inputs.len()])
                    .await
            }
        };
        self.meter.measure(self.case("http-run", "run"), start).await
    }
}

/// A connection for each caller.
pub async fn connect(meter: &Meter, callers: usize) -> Result<Arc<[Mutex<Connection>]>, Failure> {
    let mut connections = Vec::new();
    for _ in 0..callers {
        connections.push(Mutex::new(Connection::open(meter.port).await?));
    }
    Ok(connections.into())
}

/// Awaits a request, and drops its reply.
pub async fn done<T, E: Into<Failure>>(
    request: impl IntoFuture<Output = Result<T, E>>,
) -> Result<(), Failure> {
    request.await.map(drop).map_err(Into::into)
}

const KEYS: usize = 16;
/// More than are called within the time for which a key stays in memory.
const COLD_KEYS: usize = 128;
/// The requests cycle through this many bodies, so that the caller spends no time on writing JSON.
const BODIES: usize = 61;
