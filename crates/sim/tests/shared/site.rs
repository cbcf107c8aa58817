//! The fixture of the simulated tests. A suite includes this file, and so can add the methods for its own service.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use sim::{Boot, Nodes, World};

/// Nodes that run the service `S`, with their world. A node reads the setup `P` each time that it starts.
pub(crate) struct Site<S, P = ()> {
    pub(crate) world: World,
    pub(crate) nodes: Nodes<S>,
    setup: Arc<Mutex<P>>,
}

impl<S> Site<S> {
    pub(crate) fn new(world: &World, nodes: Nodes<S>) -> Self {
        Self { world: world.clone(), nodes, setup: Arc::default() }
    }
}

impl<S: Send + Sync + 'static, P: Clone + Send + 'static> Site<S, P> {
    pub(crate) async fn with_setup<B: Boot, F: Future<Output = sim::Result<S>> + Send + 'static>(
        world: &World,
        count: usize,
        setup: P,
        program: impl Fn(B, P) -> F + Send + Sync + 'static,
    ) -> sim::Result<Self> {
        let setup = Arc::new(Mutex::new(setup));
        let shared = Arc::clone(&setup);
        let nodes =
            world.start(count, move |builder| program(builder, shared.lock().unwrap().clone())).await?;
        Ok(Self { world: world.clone(), nodes, setup })
    }

    /// Running nodes keep the old one.
    pub(crate) fn change_setup(&self, change: impl FnOnce(&mut P)) {
        change(&mut self.setup.lock().unwrap());
    }
}

impl<S, P> Deref for Site<S, P> {
    type Target = Nodes<S>;

    fn deref(&self) -> &Nodes<S> {
        &self.nodes
    }
}
