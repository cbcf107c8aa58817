//! All that the service stores, and its limits. Each key is a tenant, or begins with `<tenant>/`.

use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::workflow::{Action, Filter, Overlap};

use crate::jobs::{Batch, Job, agent, batch, item};
use crate::ledger::{Line, Session, Tenant};
use crate::provider::Provider;

pub const TENANTS: Server<Tenant> = Server::named("tenants");
pub const SESSIONS: Server<Session> = Server::named("sessions");
pub const TRANSCRIPT: Field<Log<Line>> = field!(SESSIONS, transcript);
pub const AGENTS: Flow<Job, String> = Flow::named("agents");
pub const APPROVED: Signal<bool> = Signal::named("approved");
pub const BATCHES: Flow<Batch, u64> = Flow::named("batches");
pub const ITEMS: Flow<Job, ()> = Flow::named("items");
pub const MODEL: Queue = Queue::named("model");

pub fn app(provider: Provider) -> App {
    let nightly = durable::Schedule::cron("0 3 * * *", "UTC").expect("it is a valid cron line");
    let evaluation = Batch { tenant: "ops".into(), prompt: "evaluate".into(), count: 2_000 };
    let batches = workflow::Kind::new(batch).schedule("ops/nightly", nightly, &evaluation, Overlap::Skip);
    App::new()
        .resource(provider)
        .server(TENANTS)
        .server(SESSIONS)
        .queue(MODEL, Limits::new().concurrency(5).per_tenant(3).rate(20, Duration::from_secs(1)))
        .workflow(AGENTS, agent)
        .signal(AGENTS, APPROVED)
        .workflow_with(BATCHES, batches)
        .workflow(ITEMS, item)
}

/// Deletes all that is stored about a tenant. After an error it is safe to repeat.
pub async fn erase(node: &Node, tenant: &str) -> Result<(), workflow::Error> {
    let prefix = format!("{tenant}/");
    let own = || Filter::new().prefix(&prefix);
    // The runs come first, because they would write to the other keys.
    for runs in
        [node.get(BATCHES).matching(own()), node.get(ITEMS).matching(own()), node.get(AGENTS).matching(own())]
    {
        if let Some((_, error)) = runs.apply(&Action::Delete).await?.refusals.pop() {
            return Err(error);
        }
    }
    node.get(SESSIONS).delete_prefix(&prefix).await?;
    node.get(TENANTS).key(tenant).delete().await?;
    Ok(())
}
