//! The program of the golden runs. It compiles against release 0.1.6 too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::macros::Wire;
use durable::names::Server;
use durable::{Service, SpawnError, Store};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sim::SECOND;
use workflow::names::{Flow, Signal, Task};
use workflow::{Error, Failure, Kind, Limits, Operation, Run, Workflow};

/// The input names the case. Release 0.1.6 has deployed its edits without a patch.
pub(super) const EDITED: Flow<String, ()> = Flow::named("edited");
/// It has also rolled that deploy back.
pub(super) const ROLLED_BACK: Flow<String, ()> = Flow::named("rolled-back");
pub(super) const PAID: Signal<()> = Signal::named("paid");
pub(super) const PACKED: Signal<()> = Signal::named("packed");
const RATES: Flow<(f64, u128), ()> = Flow::named("rates");
const METERS: Server<Meter> = Server::named("meters");
/// No worker takes it.
const UPLOAD: Task<Upload, ()> = Task::named("upload");

type Upload = (Vec<u8>, f64, u128, BTreeMap<(u8, u8), f32>);

/// By run, the name and the idempotency key of each request.
pub(super) type Requests = BTreeMap<String, Vec<(String, String)>>;

/// One build of a kind.
#[derive(Clone)]
pub(super) struct Code {
    pub(super) build_id: &'static str,
    pub(super) has_edits: bool,
    /// The step that a careless deploy after the upgrade renames.
    pub(super) misnamed: Option<&'static str>,
    pub(super) requests: Arc<Mutex<Requests>>,
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Meter(Value);

#[durable::macros::server]
impl Meter {
    async fn set(&mut self, reading: Value) {
        self.0 = reading;
    }
}

pub(super) fn declare(node: &Service, edited: &Code, rolled_back: &Code) -> Result<(), SpawnError> {
    METERS.declare(node, durable::Kind::default())?;
    UPLOAD.declare(node, Limits::new())?;
    RATES.declare(node, Kind::new(async |_: Workflow, _: (f64, u128)| Ok::<_, Failure>(())))?;
    EDITED.declare(node, edited.kind())?;
    ROLLED_BACK.declare(node, rolled_back.kind())
}

/// Each key is a case and its story.
pub(super) fn run(store: &Store, key: &str) -> Run<String, ()> {
    store.get(if key.contains("rollback") { ROLLED_BACK } else { EDITED }).key(key)
}

/// Sends a run the signals that it lacks.
pub(super) async fn finish(run: &Run<String, ()>) -> Result<(), Error> {
    run.send(PAID, &()).idempotency_key("paid").await?;
    run.send(PACKED, &()).await
}

impl Code {
    pub(super) fn kind(&self) -> Kind<String, ()> {
        let code = self.clone();
        Kind::new(move |wf, case| code.clone().execute(wf, case)).build_id(self.build_id)
    }

    async fn execute(self, wf: Workflow, case: String) -> Result<(), Failure> {
        match case.as_str() {
            "loop" => self.payroll(&wf).await,
            "map" => self.photos(&wf).await,
            "refused" => self.declined(&wf).await,
            "numbers" => self.numbers(&wf).await,
            edit => self.order(&wf, if self.has_edits { edit } else { "" }).await,
        }
    }

    async fn order(&self, wf: &Workflow, edit: &str) -> Result<(), Failure> {
        let steps: &[&str] = match edit {
            "added" => &["reserve", "check", "charge", "notify"],
            "removed" => &["reserve", "notify"],
            "renamed" => &["reserve", "pay", "notify"],
            "swapped" => &["reserve", "notify", "charge"],
            "moved" => &["reserve", "pack", "charge", "notify"],
            _ => &["reserve", "charge", "notify"],
        };
        for name in steps {
            match (edit, *name) {
                ("scoped", "charge") => wf.scope("card", self.step(wf, name)).await?,
                _ => self.step(wf, name).await?,
            }
        }
        wf.receive(PAID).await?;
        if edit != "moved" {
            self.step(wf, "pack").await?;
        }
        wf.receive(PACKED).await?;
        self.step(wf, "ship").await
    }

    async fn payroll(&self, wf: &Workflow) -> Result<(), Failure> {
        for person in 0..4 {
            if person == 2 {
                wf.receive(PACKED).await?;
            }
            self.step(wf, "pay").await?;
        }
        Ok(())
    }

    /// The upgrade comes while the second item waits.
    async fn photos(&self, wf: &Workflow) -> Result<(), Failure> {
        let resize = |photo: u64| async move {
            self.step(wf, "fetch").await?;
            wf.sleep("resize", if photo == 1 { 45 * SECOND } else { SECOND }).await?;
            self.step(wf, "store").await
        };
        wf.map("photos", 0..3_u64, 1, resize).await?;
        wf.receive(PACKED).await
    }

    async fn declined(&self, wf: &Workflow) -> Result<(), Failure> {
        let saga = wf.saga();
        let body = async {
            saga.with_undo(self.step(wf, "reserve"), self.step(wf, "release")).await?;
            wf.receive(PACKED).await?;
            let charge = wf.step("charge", |_| async { Err::<(), _>(Failure::refused("declined")) });
            saga.with_undo(charge, self.step(wf, "refund")).await
        };
        saga.run(body).await
    }

    /// It has each sort of target, with the values whose JSON text depends on the version and the features of `serde_json`.
    async fn numbers(&self, wf: &Workflow) -> Result<(), Failure> {
        let reading = json!({"watts": 1e16, "é\n": [1e-7, -0.0, null, {"of": u64::MAX}]});
        let by_place = BTreeMap::from([((1, 2), 0.1_f32), ((2, 1), f32::NAN)]);
        self.step(wf, "report").input(&1e16).await?;
        self.step(wf, "report").input(&(u128::MAX, i128::MIN, Some(()))).await?;
        self.step(wf, "report").input(&reading).await?;
        self.step(wf, "report").input(&by_place).await?;
        for round in 0..2 {
            wf.call("set", wf.get(METERS).key("main").set(reading.clone())).await?;
            wf.child("convert", &wf.get(RATES), &(1e16, u128::MAX)).await?;
            wf.start("rate", &wf.get(RATES).key(round.to_string()), &(1e16, u128::MAX)).await?;
        }
        let upload = wf.task("upload", UPLOAD, &(vec![200; 300_000], 1e16, u128::MAX, by_place));
        let _no_worker_takes_it = wf.timeout("patience", Duration::from_secs(40), upload).await;
        wf.receive(PACKED).await?;
        self.step(wf, "report").input(&1e17).await
    }

    fn step<'a>(&'a self, wf: &'a Workflow, name: &'a str) -> Operation<'a, ()> {
        let stored = if self.misnamed == Some(name) { "misnamed" } else { name };
        wf.step(stored, move |step| {
            let request = (name.to_owned(), step.idempotency_key().to_owned());
            self.requests.lock().unwrap().entry(wf.key().to_owned()).or_default().push(request);
            async { Ok(()) }
        })
    }
}
