//! What a system counts of the calls to its servers.

use std::collections::BTreeMap;
use std::future::IntoFuture;

use genserver::{Config, System, short_name};
use netkernel::MemoryNetwork;
use netkernel::statistics::Totals;

use crate::common::network::Network;
use crate::common::{Drop, Echo, Hold, Lab, MS, Release, SECOND, pass, settle};

/// By `layer/subject/operation`.
fn totals(system: &System) -> BTreeMap<String, Totals> {
    let mut all = BTreeMap::new();
    for subject in system.statistics().subjects() {
        for totals in subject.totals() {
            all.insert(
                format!("{}/{}/{}", subject.layer(), subject.name(), short_name(totals.operation)),
                totals,
            );
        }
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_call_lasts_until_its_deferred_reply_and_its_errors_have_names() {
    let (a, b) = Network::Memory(MemoryNetwork::new()).pair().await;
    for (caller, name) in [(&b, "near"), (&a, "far")] {
        b.system.spawn(name, Lab::default()).await.unwrap();
        let lab = caller.lab_on(&b, name);
        for number in 0..1_000 {
            lab.call(Echo(number)).await.unwrap();
        }
        let release = async {
            pass(2 * SECOND).await;
            lab.cast(Release(1)).await.unwrap();
        };
        tokio::join!(lab.call(Hold).into_future(), release).0.unwrap();
        lab.call(Drop).await.unwrap_err();
        lab.call(Hold).timeout(300 * MS).await.unwrap_err();
        settle().await;
        lab.cast(Release(1)).await.unwrap();
        settle().await;

        let totals = totals(&b.system);
        let of = |message: &str| &totals[&format!("server/{name}/{message}")];
        assert_eq!((of("Echo").latency.count(), of("Echo").errors.len()), (1_000, 0), "{name}");
        assert!((2.2..2.5).contains(&of("Hold").latency.sum_seconds()), "{name}: {:?}", of("Hold"));
        assert_eq!(of("Hold").errors, [("timeout", 1)].into(), "{name}");
        assert_eq!(of("Drop").errors, [("no_reply", 1)].into(), "{name}");
    }
    assert_eq!(totals(&a.system)["outgoing//call"].errors, [("no_reply", 1), ("timeout", 1)].into());
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_counts_as_an_error_of_its_server() {
    let (a, b) = Network::Memory(MemoryNetwork::new()).pair().await;
    let lab = b.system.spawn("full", Lab::default()).mailbox(1).await.unwrap();
    lab.pause();
    lab.cast(Release(1)).await.unwrap();
    a.lab_on(&b, "full").call(Echo(1)).await.unwrap_err();
    lab.call(Echo(1)).await.unwrap_err();
    assert_eq!(totals(&b.system)["server/full/Echo"].errors, [("overloaded", 1), ("timeout", 1)].into());
}

#[tokio::test(start_paused = true)]
async fn servers_with_ever_new_names_are_counted_by_their_type() {
    let system = System::local_with(Config::default());
    for number in 0..500 {
        let lab = system.spawn(format!("session-{number}"), Lab::default()).await.unwrap();
        lab.call(Echo(number)).await.unwrap();
    }
    let totals = totals(&system);
    assert_eq!((totals.len(), totals["server/Lab/Echo"].latency.count()), (65, 500 - 64));
    assert_eq!(short_name("shop::Put<(shop::stock::Item, u8)>"), "Put<(Item, u8)>");
}
