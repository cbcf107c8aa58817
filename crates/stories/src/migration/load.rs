//! The callers, the consumer and the operator of the story.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ::sim::Machine;
use clusterluck::app::App;
use clusterluck::durable::{Caller, Error, Store};
use clusterluck::sim::{self, SECOND, World};
use futures_util::future::try_join_all;

use super::check::{Action, Ledger, Outcome};
use super::service::cleaned::{ACCOUNTS, AccountMethods};
use super::service::{self, Build, STARS_MAX};
use crate::changes::check::{Batch, Contents, Mirror};
use crate::harness::HEALING;

/// What the machines of one simulated run share.
#[derive(Clone)]
pub(super) struct Load {
    world: World,
    /// Seeds differ in whether the migration finds keys in memory.
    pub(super) idle: Duration,
    /// One node still runs version 1 when the storm begins.
    pub(super) has_laggard: bool,
    /// A row of [`MISFIT`] does not fit version 2.
    has_misfit: bool,
    /// The longest time after which the operator interrupts the migration.
    patience_ms: u64,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Default)]
struct Shared {
    is_stormy: bool,
    /// What a node runs after its next start.
    deployed: Build,
    builds: BTreeMap<String, Build>,
    /// The migration has begun, and nothing is known that would stop it.
    may_be_migrated: bool,
    ledger: Ledger,
    /// By feed.
    mirrors: BTreeMap<String, Mirror>,
}

impl Load {
    pub(super) fn new(world: &World) -> Self {
        let mut random = world.random();
        // A longer migration meets more faults.
        if !random.one_in(4) {
            world.set_limit("keys of a page of a migration", 2);
            world.set_limit("rows of a step of a migration", 1 + random.index(2));
        }
        Self {
            world: world.clone(),
            idle: if random.one_in(2) { SECOND / 10 } else { 60 * SECOND },
            has_laggard: random.one_in(3),
            has_misfit: random.one_in(4),
            patience_ms: 100 << random.below(5),
            shared: Arc::default(),
        }
    }

    pub(super) fn set_stormy(&self, is_stormy: bool) {
        self.shared().is_stormy = is_stormy;
    }

    pub(super) fn deploy(&self, build: Build) {
        self.shared().deployed = build;
    }

    /// The program of the node that is starting. In the storm some get the last build, whether or not it is too early.
    pub(super) fn choose_app(&self) -> App {
        let build = {
            let mut shared = self.shared();
            let is_hasty = shared.is_stormy && self.world.random().one_in(6);
            let build = if is_hasty { Build::Cleaned } else { shared.deployed };
            shared.builds.insert(Machine::current().expect("a node is starting").name(), build);
            build
        };
        build.app(self)
    }

    pub(super) fn build_of(&self, node: &str) -> Option<Build> {
        self.shared().builds.get(node).copied()
    }

    /// Stores the keys of version 1.
    pub(super) async fn fill(self, store: Caller) -> sim::Result {
        let named = |name: &'static str, count| (0..count).map(move |number| format!("{name} {number}"));
        let keys = named("busy", FILLED_BUSY_KEYS).chain(named("quiet", QUIET_KEYS));
        let keys = keys.chain(named("closing", CLOSING_KEYS)).chain([MISFIT.to_owned()]);
        let fill = async |key: String| {
            for pot in 0..=self.world.random().below(POTS) {
                self.write(&store, &[&key], pot, 1 + pot).await?;
            }
            Ok::<(), Error>(())
        };
        try_join_all(keys.map(fill)).await?;
        Ok(store.get(ACCOUNTS).key(MISFIT).rate(STARS_MAX + u64::from(self.has_misfit)).await?)
    }

    pub(super) async fn change(self, store: Caller) {
        while self.rest(600).await {
            let mut random = self.world.random();
            let count = 1 + usize::from(random.one_in(3));
            let keys = random.sample(Vec::from_iter((0..BUSY_KEYS).map(|key| format!("busy {key}"))), count);
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let _it_is_recorded = self.write(&store, &keys, random.below(POTS), random.below(5)).await;
        }
    }

    /// Calls one key, or two in a transaction.
    async fn write(&self, store: &Caller, keys: &[&str], pot: u64, cents: u64) -> Result<(), Error> {
        let id = self.shared().ledger.begin(keys, Action::Write { pot, cents });
        let call = |key: &str| store.get(ACCOUNTS).key(key).write(id, pot, cents);
        let result = match keys {
            [one, other] => store.atomically((call(one), call(other))).await.map(drop),
            _ => call(keys[0]).await,
        };
        self.record(id, &result);
        result
    }

    /// One in four patches does not fit.
    pub(super) async fn patch(self, store: Caller) {
        while self.rest(1_000).await {
            let mut random = self.world.random();
            let key = format!("busy {}", random.below(FILLED_BUSY_KEYS));
            let account = store.get(ACCOUNTS).key(&key);
            let id = self.shared().ledger.begin(&[&key], Action::Patch);
            if random.one_in(4) {
                self.shared().ledger.end(id, Outcome::Rejected);
                let result = account.patch(&format!(r#"{{"note": {id}, "balance": "none"}}"#)).await;
                self.world.always(result.is_err(), "a patch that does not fit is rejected");
            } else {
                let result = account.patch(&format!(r#"{{"note": {id}}}"#)).await;
                self.world.sometimes(result.is_ok(), PATCHED);
                self.record(id, &result);
            }
        }
    }

    /// Deletes keys that the migration may have read, and must not bring back.
    pub(super) async fn close(self, store: Caller) {
        for key in (0..CLOSING_KEYS).map(|number| format!("closing {number}")) {
            // After a restart of the client, the ledger would have two deletions of one key.
            if self.rest(2_000).await && !self.shared().ledger.may_be_deleted(&key) {
                let id = self.shared().ledger.begin(&[&key], Action::Delete);
                let result = store.get(ACCOUNTS).key(&key).delete().await;
                self.record(id, &result.map(drop));
            }
        }
    }

    fn record(&self, id: u64, result: &Result<(), Error>) {
        let outcome = match result {
            Ok(()) => Outcome::Acknowledged,
            Err(Error::Unknown { .. }) => Outcome::Unknown,
            Err(_) => Outcome::Rejected,
        };
        self.shared().ledger.end(id, outcome);
        let is_unreadable = matches!(result, Err(Error::UnreadableState { .. }));
        self.world
            .always(!is_unreadable || self.has_laggard, "only version 1 meets a state that it cannot read");
    }

    /// An operator who interrupts the migration at any moment, and calls it again.
    pub(super) async fn migrate_in_the_storm(self, store: Caller) {
        self.rest(3_000).await;
        while self.rest(500).await {
            let patience = Duration::from_millis(1 + self.world.random().below(self.patience_ms));
            let migrated = tokio::time::timeout(patience, self.migrate(&store)).await;
            self.world.sometimes(migrated.is_err(), INTERRUPTED);
            if let Ok(Ok(())) = migrated {
                self.world.sometimes(true, ENDED_IN_THE_STORM);
                return;
            }
        }
    }

    /// Ends the migration in a calm store, unless that says that the old type can go.
    pub(super) async fn finish_migration(self, store: Caller) -> sim::Result {
        let deadline = self.world.elapsed() + HEALING;
        loop {
            let result = match store.get(ACCOUNTS).versions().await {
                Ok(counted) if counted.is_current && counted.versions.keys().eq(&[2]) => return Ok(()),
                Ok(counted) if counted.is_current => {
                    return Err(format!("it is not current: {counted:?}").into());
                }
                _ => self.migrate(&store).await,
            };
            if self.world.elapsed() >= deadline {
                return Err(format!("the migration does not end: {result:?}").into());
            }
            self.world.run_for(SECOND / 10).await;
        }
    }

    /// Calls the migration once, and repairs the key that it names.
    async fn migrate(&self, store: &Caller) -> Result<(), Error> {
        self.shared().may_be_migrated |= !self.has_misfit;
        let result = store.get(ACCOUNTS).migrate().await;
        match &result {
            Ok(_) => self.world.always(self.shared().may_be_migrated, "no migration ends with a misfit"),
            Err(error @ Error::NotMigrated { keys, reason }) => {
                self.world.note(error);
                let is_right = self.has_misfit && *keys == 1 && reason.contains(MISFIT);
                self.world.always(is_right, "a migration fails for the key that does not fit, and no other");
                self.shared().may_be_migrated = true;
                store.get(ACCOUNTS).key(MISFIT).rate(STARS_MAX).await?;
            }
            Err(error) => self.world.note(error),
        }
        result.map(drop)
    }

    /// Runs at each start of a node.
    pub(super) async fn watch_acceptance(self, store: Arc<Store>) {
        let node = Machine::current().expect("it runs on a node").name();
        while self.build_of(&node) == Some(Build::Cleaned) && !self.shared().may_be_migrated {
            let is_ready = store.ready(SECOND).await.is_ok();
            let may_be_ready = self.shared().may_be_migrated;
            self.world
                .always(!is_ready || may_be_ready, "the last build is refused until the migration ends");
            self.world.run_for(SECOND / 2).await;
        }
    }

    /// The outside service of the consumer. In the storm it is slow, hangs, and fails after its write.
    pub(super) async fn consume(self, feed: String, batch: Batch) -> Result<(), &'static str> {
        let is_unreliable = self.shared().is_stormy;
        let mut random = self.world.random();
        if is_unreliable {
            self.world.may_hang().await;
            tokio::time::sleep(Duration::from_millis(random.below(300))).await;
        }
        self.shared().mirrors.entry(feed).or_default().apply(&batch, &Contents::new());
        if is_unreliable && random.one_in(8) { Err("its answer is lost") } else { Ok(()) }
    }

    pub(super) async fn audit(self, store: Caller) -> sim::Result {
        let accounts = service::read(&store).await?;
        self.shared().ledger.check(&accounts)?;
        let check = Build::Cleaned.app(&self).check_data(&store).await?;
        if !check.is_clean() || check.losing > 0 {
            return Err(format!("the last build does not read everything: {check}").into());
        }
        let deadline = self.world.elapsed() + HEALING;
        for (feed, contents) in service::by_feed(&accounts) {
            let compare = || self.shared().mirrors.entry(feed.clone()).or_default().compare(&contents);
            while let Err(difference) = compare() {
                if self.world.elapsed() >= deadline {
                    return Err(format!("the mirror of `{feed}`: {difference}").into());
                }
                self.world.run_for(SECOND / 4).await;
            }
        }
        Ok(())
    }

    /// Rests for up to this long. Returns whether the storm goes on.
    async fn rest(&self, rest_ms: u64) -> bool {
        self.world.run_for(Duration::from_millis(1 + self.world.random().below(rest_ms))).await;
        self.shared().is_stormy
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("nothing panics under it")
    }
}

pub(super) const PATCHED: &str = "a key is patched beside a migration";
pub(super) const INTERRUPTED: &str = "a migration is interrupted";
pub(super) const ENDED_IN_THE_STORM: &str = "a migration ends under faults";
const MISFIT: &str = "misfit";
/// Those that are not filled are created in the storm, perhaps by version 1.
const BUSY_KEYS: u64 = 12;
const FILLED_BUSY_KEYS: u64 = 8;
/// Only the migration converts them.
const QUIET_KEYS: u64 = 6;
const CLOSING_KEYS: u64 = 3;
const POTS: u64 = 3;
