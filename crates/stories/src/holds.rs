//! Faults alone can end three processes during one operation. Its run is then held back until an operator retries it.

use clusterluck::durable::Caller;
use clusterluck::sim::World;
use clusterluck::workflow::{Error, Pending, Status, Summary, Workflows};

/// Retries the runs that are held back with good reason. Any other pause stays, and fails its story.
pub(crate) async fn retry_held_runs(store: &Caller, kind: &str) -> Result<(), Error> {
    let runs = Workflows::<(), ()>::new(store, kind);
    for (_, key) in runs.list(Status::Paused).take(usize::MAX).await? {
        let run = runs.key(key);
        let summary = match run.describe().await {
            Err(Error::NotFound) => continue,
            summary => summary?,
        };
        if lost_attempts_if_held(&summary).is_some_and(|lost| lost >= DEATHS) {
            World::current().expect("it runs in a simulation").sometimes(true, RETRIED);
            run.retry().await?;
        }
    }
    Ok(())
}

/// Those of the operation that is held back.
pub(crate) fn lost_attempts_if_held(summary: &Summary) -> Option<u32> {
    let (operation, _) = summary.reason.as_ref()?.strip_prefix('`')?.split_once("` is held back")?;
    Some(summary.pending.get(operation).map_or(0, Pending::lost_attempts))
}

/// The number of processes that must have died.
pub(crate) const DEATHS: u32 = 3;
/// It is counted, and too rare to be required.
pub(crate) const RETRIED: &str = "an operator retries an innocent run that is held back";
