//! The durable server that is measured.

use std::time::{Duration, SystemTime};

use clusterluck::durable::{Durable, DurableCx};
use clusterluck::genserver::{
    Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, Wire,
};
use clusterluck::{Client, host};
use serde::{Deserialize, Serialize};

use crate::load::{self, Until};
use crate::{Failure, PATIENCE, VALUE_BYTES};

pub const KIND: &str = "counters";

#[derive(Default, Serialize, Deserialize)]
pub struct Counter {
    pub(crate) total: u64,
    filler: String,
    /// How late each of its reminders has fired.
    delays: Vec<Duration>,
}

/// Each is answered with the total and the delays.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Command {
    Add,
    /// Adds, and grows the state to this many bytes.
    Fill(usize),
    Remind(SystemTime),
    Read,
}

#[derive(Serialize, Deserialize)]
struct Due(SystemTime);

impl Wire for Counter {
    const TAG: &'static str = "counter";
}

impl Wire for Command {
    const TAG: &'static str = "command";
}

impl Wire for Due {
    const TAG: &'static str = "due";
}

impl Request for Command {
    type Reply = (u64, Vec<Duration>);
}

impl GenServer for Counter {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Command>().cast::<Due>();
    }
}

impl HandleCall<Command> for Counter {
    async fn call(
        &mut self,
        command: Command,
        reply: ReplyTo<(u64, Vec<Duration>)>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        match command {
            Command::Add => (self.total, self.filler) = (self.total + 1, "x".repeat(VALUE_BYTES)),
            Command::Fill(bytes) => (self.total, self.filler) = (self.total + 1, "x".repeat(bytes)),
            Command::Remind(due) => cx.remind_at("due", due, Due(due)),
            Command::Read => {}
        }
        reply.send((self.total, self.delays.clone()))
    }
}

impl HandleCast<Due> for Counter {
    async fn cast(&mut self, Due(due): Due, _cx: &mut Cx<Self>) -> Outcome {
        self.delays.push(host::time_of_day().duration_since(due).unwrap_or_default());
        Outcome::Continue
    }
}

pub fn call(
    counters: &Durable<Counter>,
    key: String,
    command: Command,
) -> impl Future<Output = Result<(u64, Vec<Duration>), Failure>> + Send + use<> {
    let call = counters.key(key).call(command).timeout(PATIENCE);
    async { Ok(call.await?) }
}

/// The log file of a new node grows under its first load, which would take a tenth of a sample.
pub async fn grow_journals(client: &Client) -> Result<(), Failure> {
    let counters = client.durable(KIND);
    let fill = move |_| call(&counters, "large".to_owned(), Command::Fill(256 << 10));
    load::run(1, Until::Calls(100), fill).await.map(drop)
}

/// One of `keys` keys.
pub fn random_key(keys: usize) -> String {
    (host::random() as usize % keys).to_string()
}
