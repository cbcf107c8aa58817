//! How a function shows a value to the callers of its run.

use std::sync::atomic::Ordering;

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Form;

use super::Workflow;
use crate::execution::definition::IndexFunction;
use crate::format::journal::time;
use crate::format::payload::Payload;
use crate::format::summary::{RunInfo, Status};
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
        let encoded = Payload::read_back_within(
            value,
            (Form::Readable, BYTES_MAX),
            self.execution.definition.store.system(),
        );
        let checked =
            encoded.map_err(|error| error.to_string()).and_then(|value| self.check_view(view.flow(), value));
        let mut shared = self.execution.lock();
        match checked {
            Ok(value) => shared.view = Some(value),
            Err(reason) => shared.replay.stop(End::Paused(format!("its view cannot be stored: {reason}"))),
        }
    }

    /// One run's view must not fail the queries for all others.
    fn check_view(&self, flow: &str, value: Payload) -> Result<Payload, String> {
        let definition = &self.execution.definition;
        if flow != definition.name {
            return Err(format!("it belongs to `{flow}`"));
        }
        if self.execution.is_in_step.load(Ordering::Relaxed) {
            return Err("it is set inside a step, which a replay skips".to_owned());
        }
        let began_ms =
            self.execution.lock().replay.history().entries().first().map_or(0, |input| input.began_ms);
        let takes_it = |values: &IndexFunction| {
            Status::ALL.iter().filter(|status| **status != Status::Scheduled).all(|&status| {
                values(&value, &RunInfo { status, started: time(began_ms) }, definition.store.system())
                    .is_some()
            })
        };
        match definition.indexes.iter().find(|(_, values)| !takes_it(values)) {
            Some((index, _)) => {
                Err(format!("the index `{index}` has another type, panics, or has a value over its limit"))
            }
            None => Ok(value),
        }
    }
}

/// Each turn of the run writes it again.
const BYTES_MAX: usize = 16 << 10;
