//! How a function shows a value to the callers of its run.

use std::sync::atomic::Ordering;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Workflow;
use crate::names::View;
use crate::replay::End;

impl Workflow {
    /// Sets the value of up to 16 KiB that callers [read](crate::Views) and [list](crate::Listing) together with the run's status.
    ///
    /// It is stored when the function next waits or ends, and outlasts the run's end. It is not in the journal, so a deploy may add or
    /// change it. A value that cannot be stored or indexed pauses the run.
    ///
    /// ```
    /// # use workflow::{Failure, Workflow, names::{Flow, Signal, View}};
    /// # const BID: Signal<u64> = Signal::named("bid");
    /// const AUCTIONS: Flow<u64, ()> = Flow::named("auctions");
    /// const HIGHEST: View<u64> = AUCTIONS.view();
    ///
    /// async fn auction(wf: Workflow, price: u64) -> Result<(), Failure> {
    ///     let mut highest = 0;
    ///     while highest < price {
    ///         highest = highest.max(wf.receive(BID).await?);
    ///         wf.set_view(HIGHEST, &highest);
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn set_view<V: Serialize + DeserializeOwned>(&self, view: View<V>, value: &V) {
        let checked = if self.execution.is_in_step.load(Ordering::Relaxed) {
            Err("it is set inside a step, which a replay skips".to_owned())
        } else {
            let began_ms =
                self.execution.lock().replay.history().entries().first().map_or(0, |input| input.began_ms);
            self.execution.definition.encode_view(view.flow(), value, began_ms)
        };
        let mut shared = self.execution.lock();
        match checked {
            Ok(value) => shared.view = Some(value),
            Err(reason) => shared.replay.stop(End::Paused(format!("its view cannot be stored: {reason}"))),
        }
    }
}
