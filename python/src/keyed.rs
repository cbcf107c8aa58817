//! Keyed servers whose handlers are written in Python: one object for each key, which moves as JSON.

use std::sync::{Arc, Weak};
use std::time::Duration;

use clusterluck::genserver::{
    Cx, GenServer, HandleCall, HandleCast, InitError, JsonFailure, JsonRequest, Outcome, ReplyTo, Routes,
    System, Wire,
};
use clusterluck::keyed::Kind;
use serde::{Deserialize, Serialize, Serializer, ser};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use crate::serving::{Answer, Object, Queue, Work};

/// The server of one key.
#[derive(Deserialize)]
#[serde(from = "Saved")]
pub(crate) struct Keyed {
    kind: String,
    key: String,
    state: State,
}

enum State {
    /// In JSON, or `None` for a new key. `init` creates the object before the first message.
    Saved(Option<String>),
    Live(Object),
}

/// Its serialised state.
#[derive(Serialize, Deserialize)]
struct Saved {
    kind: String,
    key: String,
    state: Option<String>,
}

impl Wire for Keyed {
    const TAG: &'static str = "python";
}

/// Where a state that has arrived from another node finds this process's Python.
#[derive(Clone)]
struct Home(Weak<Queue>);

/// The kind of that name. `merges` means that Python can merge two states.
pub(crate) fn kind(queue: &Arc<Queue>, system: &System, name: &str, merges: bool) -> Kind<Keyed> {
    // All kinds of a node have the same.
    let _known = system.set_host(Home(Arc::downgrade(queue)));
    let (queue, kind) = (Arc::clone(queue), name.to_owned());
    let begins = Kind::new(move |key: &str| Keyed {
        kind: kind.clone(),
        key: key.to_owned(),
        state: State::Saved(None),
    });
    if !merges {
        return begins;
    }
    begins.merge(move |one: Keyed, other: Keyed| {
        let (State::Saved(Some(first)), State::Saved(Some(second))) = (&one.state, &other.state) else {
            return one;
        };
        let both = format!("[{first},{second}]");
        // Python has logged the error. One of the two states is kept.
        match now(queue.ask(Work::new("merge", 0, one.kind.clone(), Some(both))), MERGES_WITHIN) {
            Ok(merged) => Keyed { state: State::Saved(Some(merged)), ..one },
            Err(_logged) => one,
        }
    })
}

/// Blocks on Python where nothing can be awaited, because states are saved and merged synchronously.
pub(crate) fn now(asked: impl Future<Output = Answer>, within: Duration) -> Answer {
    let late = |_| Err(JsonFailure::Failed { reason: format!("it took longer than {within:?}") });
    let asked = async { tokio::time::timeout(within, asked).await.unwrap_or_else(late) };
    block_in_place(|| Handle::current().block_on(asked))
}

impl From<Saved> for Keyed {
    fn from(Saved { kind, key, state }: Saved) -> Self {
        Self { kind, key, state: State::Saved(state) }
    }
}

impl Serialize for Keyed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let state = match &self.state {
            State::Saved(state) => state.clone(),
            State::Live(object) => {
                let saved = now(object.ask("save", &self.kind, &self.key, None), SAVES_WITHIN);
                Some(saved.map_err(ser::Error::custom)?)
            }
        };
        Saved { kind: self.kind.clone(), key: self.key.clone(), state }.serialize(serializer)
    }
}

impl GenServer for Keyed {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        let State::Saved(state) = &mut self.state else { return Ok(()) };
        let queue = cx.system().host::<Home>().and_then(|home| home.0.upgrade());
        let queue = queue.ok_or("its node is closing")?;
        let object = Object::new(&queue, queue.number());
        object.ask("begin", &self.kind, &self.key, state.take()).await?;
        self.state = State::Live(object);
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<JsonRequest>().cast::<JsonRequest>();
    }
}

impl HandleCall<JsonRequest> for Keyed {
    async fn call(&mut self, request: JsonRequest, reply: ReplyTo<Answer>, _: &mut Cx<Self>) -> Outcome {
        if let State::Live(object) = &self.state {
            object.call(request, reply).await;
        }
        Outcome::Continue
    }
}

impl HandleCast<JsonRequest> for Keyed {
    async fn cast(&mut self, request: JsonRequest, _: &mut Cx<Self>) -> Outcome {
        if let State::Live(object) = &self.state {
            object.cast(request).await;
        }
        Outcome::Continue
    }
}

/// Half of what a caller of the key waits at most.
const MERGES_WITHIN: Duration = Duration::from_secs(2);
/// A state is saved after the messages that its object has accepted. A server in Rust has as long for those.
const SAVES_WITHIN: Duration = Duration::from_secs(30);
