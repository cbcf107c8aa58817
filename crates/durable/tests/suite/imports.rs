//! Imports and exports while their shards fail over and split. The command line's tests have the files.

use std::sync::Arc;
use std::time::Duration;

use durable::macros::Wire;
use durable::seams::export::Selection;
use durable::seams::import::{Action, Batch, ImportRow, Outcome};
use durable::seams::tools::ToolsCaller;
use durable::{Kind, Store};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, on_build};
use super::exports::keys;
use super::shelf::KIND;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Ledger {
    amounts: Vec<u32>,
}

#[durable::macros::server]
impl Ledger {
    async fn book(&mut self, amount: u32) {
        // So a fault finds some rows applied, and others not.
        tokio::time::sleep(SECOND / 50).await;
        self.amounts.push(amount);
    }

    async fn amounts(&self) -> Vec<u32> {
        self.amounts.clone()
    }
}

#[derive(Clone, Copy)]
enum Fault {
    Failover,
    Split,
}

fn ledgers() -> Build {
    Arc::new(|store| {
        store.serve(KIND, Kind::new(|_| Ledger::default()))?;
        Ok(())
    })
}

fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|key| format!("{key:02}"))
}

/// Sends a batch until it has outcomes, as the command line does.
async fn import(store: Store, action: Action, rows: Vec<ImportRow>) -> Vec<Outcome> {
    let batch = shards::encode(&Batch { kind: KIND.to_owned(), action, is_dry_run: false, rows });
    loop {
        if let Ok(outcomes) = store.import(&batch, 10 * SECOND).await {
            return postcard::from_bytes(&outcomes).unwrap();
        }
    }
}

/// It has taken effect when this returns. The first node, which is the caller, stays up.
async fn inject(site: &Site, fault: Fault) {
    let shards = site.with(async |store| store.status().unwrap().shards).await;
    let other = shards.iter().find(|shard| shard.leader.as_ref().unwrap().as_str() != "n1").unwrap();
    let number = other.shard;
    match fault {
        Fault::Failover => site.world.kill(other.leader.as_ref().unwrap().as_str()),
        Fault::Split => {
            site.with(async move |store| store.split(number, 1).await).await.unwrap();
            while site.with(async |store| store.status().unwrap().shards.len()).await == 2 {
                site.world.run_for(SECOND / 100).await;
            }
        }
    }
}

fn calls_count_once_and_in_order(fault: Fault, after: Duration) {
    on_build(3, ledgers(), move |site| async move {
        site.world.run_for(5 * SECOND).await;
        let call = |key: &String, amount: u32| ImportRow {
            key: key.clone(),
            id: amount.to_string(),
            value: values::stored::encode(&amount).unwrap(),
            ..ImportRow::default()
        };
        let rows = Vec::from_iter(names().flat_map(|key| (0..CALLS).map(move |amount| call(&key, amount))));
        let action = Action::Call { method: "book".to_owned(), is_cast: false };
        let disturb = async {
            site.world.run_for(after).await;
            inject(&site, fault).await;
        };
        let (outcomes, ()) = tokio::join!(biased; site.with(|store| import(store, action, rows)), disturb);
        assert!(
            outcomes.iter().all(|outcome| matches!(outcome, Outcome::Stored | Outcome::Repeated)),
            "{outcomes:?}"
        );
        assert!(outcomes.contains(&Outcome::Repeated), "the fault has not interrupted the import");
        for key in names() {
            let amounts =
                site.with(async |store| store.kind::<Ledger>(KIND).key(key).amounts().await).await?;
            assert_eq!(amounts, Vec::from_iter(0..CALLS));
        }
        Ok(())
    });
}

#[test]
fn an_import_of_calls_applies_each_row_once_through_a_failover() {
    calls_count_once_and_in_order(Fault::Failover, SECOND / 4);
}

#[test]
fn an_import_of_calls_applies_each_row_once_through_a_split() {
    calls_count_once_and_in_order(Fault::Split, Duration::ZERO);
}

/// The node repeats a batch whose reply it has lost, and a key may be erased in between.
#[test]
fn a_repeated_batch_of_states_revives_no_key_after_a_failover() {
    on_build(3, ledgers(), |site| async move {
        site.world.run_for(5 * SECOND).await;
        let rows = || {
            let value = values::stored::encode(&Ledger { amounts: vec![1] }).unwrap();
            let state =
                |key| ImportRow { key, id: "move".to_owned(), value: value.clone(), ..ImportRow::default() };
            Vec::from_iter(names().map(state))
        };
        let first = site.with(move |store| import(store, Action::Insert, rows())).await;
        assert_eq!(first, vec![Outcome::Stored; KEYS as usize]);
        site.with(async |store| store.kind::<Ledger>(KIND).delete_prefix("0").await).await?;
        inject(&site, Fault::Failover).await;

        let second = site.with(move |store| import(store, Action::Insert, rows())).await;
        assert_eq!(second, vec![Outcome::Repeated; KEYS as usize]);
        let amounts = site.with(async |store| store.kind::<Ledger>(KIND).key("05").amounts().await).await?;
        assert_eq!(amounts, [0; 0]);
        Ok(())
    });
}

#[test]
fn an_export_has_the_keys_of_its_beginning_through_a_split_and_a_failover() {
    on_build(3, ledgers(), |site| async move {
        site.world.run_for(5 * SECOND).await;
        let value = values::stored::encode(&Ledger { amounts: vec![1] }).unwrap();
        let state = |key| ImportRow { key, value: value.clone(), ..ImportRow::default() };
        let rows = Vec::from_iter(names().map(state));
        site.with(|store| import(store, Action::Insert, rows)).await;
        let selection = || Selection { kinds: vec![KIND.to_owned()], ..Selection::default() };
        let export = site.with(async move |store| store.export(&selection()).await).await?;

        let later = vec![state("later".to_owned())];
        assert_eq!(site.with(|store| import(store, Action::Insert, later)).await, [Outcome::Stored]);
        inject(&site, Fault::Split).await;
        site.world.run_for(5 * SECOND).await;
        inject(&site, Fault::Failover).await;
        let mut exported = site.with(async move |_| keys(export, &selection()).await).await;
        exported.sort();
        assert_eq!(exported, Vec::from_iter(names()));
        Ok(())
    });
}

const KEYS: u32 = 12;
const CALLS: u32 = 25;
