//! Keyed servers whose handlers are written in Python: one object for each key, which moves as JSON.

use std::sync::{Arc, Weak};
use std::time::Duration;

use clusterluck::genserver::{
    Cx, GenServer, HandleCall, HandleCast, InitError, JsonRequest, Outcome, ReplyTo, Routes, System, Wire,
};
use clusterluck::keyed::Kind;
use serde::{Deserialize, Serialize, Serializer, ser};

use crate::serving::{Answer, Object, Queue, Work};

/// The server of one key.
#[derive(Clone, Deserialize)]
#[serde(from = "Saved")]
pub(crate) struct Keyed {
    kind: String,
    key: String,
    state: State,
}

#[derive(Clone)]
enum State {
    /// In JSON, or `None` for a new key. `init` creates the object before the first message.
    Saved(Option<String>),
    Live(Arc<Object>),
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
    let kind = begins.snapshot_async(|server| Box::pin(server.snapshot()));
    if merges {
        kind.merge_async(move |one, other| Box::pin(merge(Arc::clone(&queue), one, other)))
    } else {
        kind
    }
}

async fn merge(queue: Arc<Queue>, one: Keyed, other: Keyed) -> Result<Keyed, String> {
    let (State::Saved(Some(first)), State::Saved(Some(second))) = (&one.state, &other.state) else {
        return Ok(one);
    };
    let work = Work::new("merge", 0, one.kind.clone(), Some(format!("[{first},{second}]")));
    let merged = queue.ask(work, MERGES_WITHIN).await.map_err(|failure| failure.to_string())?;
    Ok(Keyed { state: State::Saved(Some(merged)), ..one })
}

impl Keyed {
    /// A copy with the fields of the object, after the messages that it has accepted.
    fn snapshot(&self) -> impl Future<Output = Result<Self, String>> + use<> {
        let Self { kind, key, state } = self.clone();
        async move {
            let State::Live(object) = state else { return Ok(Self { kind, key, state }) };
            let saved = tokio::time::timeout(SAVES_WITHIN, object.ask("save", &kind, &key, None)).await;
            let saved = saved.map_err(|_| format!("saving its state took longer than {SAVES_WITHIN:?}"))?;
            Ok(Self { kind, key, state: State::Saved(Some(saved.map_err(|failure| failure.to_string())?)) })
        }
    }
}

impl From<Saved> for Keyed {
    fn from(Saved { kind, key, state }: Saved) -> Self {
        Self { kind, key, state: State::Saved(state) }
    }
}

impl Serialize for Keyed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let State::Saved(state) = &self.state else {
            return Err(ser::Error::custom("a running server is serialised through its snapshot"));
        };
        Saved { kind: self.kind.clone(), key: self.key.clone(), state: state.clone() }.serialize(serializer)
    }
}

impl GenServer for Keyed {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        let State::Saved(state) = &mut self.state else { return Ok(()) };
        let queue = cx.system().host::<Home>().and_then(|home| home.0.upgrade());
        let queue = queue.ok_or("its node is closing")?;
        let object = Object::new(&queue, queue.number());
        object.ask("begin", &self.kind, &self.key, state.take()).await?;
        self.state = State::Live(Arc::new(object));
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
