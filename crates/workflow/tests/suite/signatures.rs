//! Runs whose build has other types than the servers that they call.

use std::sync::Arc;

use durable::Durable;
use durable::macros::Wire;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use workflow::{Failure, Kind, Retry, Workflow};

use super::builds::{Build, on_build};
use super::flows::{self, CounterMethods as _, counter, run};

/// The server counts in `u64`.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(i128);

#[durable::macros::server]
impl Counter {
    async fn add(&mut self, more: i128) -> i128 {
        self.0 += more;
        self.0
    }
}

async fn add(wf: Workflow, counters: Durable<Counter>) -> Result<String, Failure> {
    let sum = wf.call("add", counters.key("busy").add(3)).await?;
    let subtract = wf.call("subtract", counters.key("busy").add(-3)).retry(Retry::default().fail_after(1));
    let unfit = subtract.await.unwrap_err().to_string();
    assert!(unfit.contains("i128") && unfit.contains("u64"), "{unfit}");
    Ok(sum.to_string())
}

#[test]
fn calls_keep_their_values_as_transactions_and_as_messages() {
    let build: Build = Arc::new(|app| {
        app.serve("counters", durable::Kind::<flows::Counter>::default())?;
        let counters = app.kind("counters");
        workflow::names::Flow::named("flows")
            .declare(&app.member, Kind::new(move |wf, _: u64| add(wf, counters.clone())))?;
        Ok(())
    });
    on_build(1, build, async |site| {
        site.with(async |store| {
            // The first call is a transaction. The key is busy for the others.
            let results = join_all(["a", "b", "c"].map(|key| run(&store, key).execute(&0))).await;
            let mut sums = results.into_iter().collect::<Result<Vec<_>, _>>()?;
            sums.sort();
            assert_eq!(sums, ["3", "6", "9"]);
            assert_eq!(counter(&store, "busy").add(0).await?, 9);
            Ok(())
        })
        .await
    });
}
