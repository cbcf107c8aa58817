//! The handlers of commands, which the server and the layers register.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use netkernel::statistics::uncounted;
use serde::Serialize;

use super::Operated;
use super::caller::Caller;
use super::layer::{BoxFuture, Layer};
use crate::protocol::failure::Failure;
use crate::protocol::{Command, Response};

/// The handler of each command, by name.
pub struct Commands(BTreeMap<&'static str, Handler>);

pub(crate) type Handler =
    Box<dyn Fn(Arc<Operated>, &[u8], Caller) -> Result<BoxFuture<'static, Response>, Failure> + Send + Sync>;

/// A command that this crate executes itself.
pub(crate) trait Run: Command {
    fn run(self, node: &Operated) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

impl Commands {
    /// Lets a layer answer a command.
    pub fn add<L: Layer, C: Command, F>(&mut self, layer: &Arc<L>, run: fn(Arc<L>, C) -> F)
    where
        F: Future<Output = Result<C::Answer, Failure>> + Send + 'static,
    {
        let layer = Arc::clone(layer);
        self.insert(move |command, _, _| run(Arc::clone(&layer), command));
    }

    /// Like [`add`](Self::add), for a command that only reads. Its operations do not count as the node's load.
    pub fn add_read<L: Layer, C: Command, F>(&mut self, layer: &Arc<L>, run: fn(Arc<L>, C) -> F)
    where
        F: Future<Output = Result<C::Answer, Failure>> + Send + 'static,
    {
        let layer = Arc::clone(layer);
        self.insert(move |command, _, _| uncounted(run(Arc::clone(&layer), command)));
    }

    /// Like [`add`](Self::add), for a command that must know whether its caller still waits.
    pub fn add_with_caller<L: Layer, C: Command, F>(
        &mut self,
        layer: &Arc<L>,
        run: fn(Arc<L>, C, Caller) -> F,
    ) where
        F: Future<Output = Result<C::Answer, Failure>> + Send + 'static,
    {
        let layer = Arc::clone(layer);
        self.insert(move |command, _, caller| run(Arc::clone(&layer), command, caller));
    }

    pub(crate) fn empty() -> Self {
        Self(BTreeMap::new())
    }

    pub(crate) fn handler(&self, command: &str) -> Option<&Handler> {
        self.0.get(command)
    }

    pub(crate) fn insert<C: Command, F>(
        &mut self,
        run: impl Fn(C, Arc<Operated>, Caller) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<C::Answer, Failure>> + Send + 'static,
    {
        let handler: Handler = Box::new(move |node, arguments, caller| {
            let answer = run(read(arguments)?, node, caller);
            Ok(Box::pin(async move { encoded(&answer.await?) }))
        });
        self.0.insert(C::NAME, handler);
    }

    pub(crate) fn lacks<C: Command>(&mut self, feature: &'static str) {
        self.insert(move |_: C, _, _| async move {
            Err(Failure::Failed {
                reason: format!("this node's program is built without the feature `{feature}`"),
            })
        });
    }
}

pub(crate) fn read<C: Command>(arguments: &[u8]) -> Result<C, Failure> {
    postcard::from_bytes(arguments).map_err(|_| Failure::Malformed { command: C::NAME.to_owned() })
}

pub(crate) fn encoded(answer: &impl Serialize) -> Response {
    Ok(postcard::to_vec(answer).expect("answers are plain data, which always encodes"))
}

impl fmt::Debug for Commands {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}
