//! The page's view of the application: its rates and their history, its shards, locks and groups, and the state of one key.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::Result;
use clusterluck::control::{
    self, Command, LockInfo, LocksInfo, Recipient, Replication, ShardInfo, StoreInfo, StoredKey, TableAnswer,
    TableKey, TableRequest,
};
use serde_json::{Value, json};

use super::quorums;
use crate::activity::{self, Rate, RateDocument, Rates, RatesDocument, Round, is_call};
use crate::client::Session;
use crate::commands::durable::documents::Replica;
use crate::commands::groups::Group;
use crate::commands::locks::Voter;
use crate::output::Format;
use crate::render::json::each;
use crate::render::text::brief;
use crate::survey::{Survey, all};

/// The state that is kept between polls.
#[derive(Default)]
pub(super) struct Layers {
    round: Round,
    /// The rates of each layer at each poll, the oldest first.
    history: VecDeque<(Duration, Value)>,
}

/// Which member to ask about each thing that has keys. The member that the page talks to need not have it.
#[derive(Clone, Default)]
pub(super) struct Directory {
    /// By kind.
    keyed: BTreeMap<String, String>,
    durable: BTreeMap<String, String>,
    /// Together these have every table.
    tables: BTreeSet<String>,
    locks: Option<String>,
    store: Option<String>,
}

impl Layers {
    /// Asks the members that have answered the survey. `age` is how long the page has been served.
    pub(super) async fn look(&mut self, survey: &Survey, age: Duration) -> Result<(Value, Directory)> {
        let session = Session::open(&survey.way, Format::Json).await?;
        let asking = Asking { survey, session: &session };
        let mut directory = Directory::of(survey);
        let members = survey.said().filter_map(|(id, _)| asking.member(id));
        let stores = having(survey, |replication| replication == Replication::Shards);
        let stores = stores.map(|id| async move { Some((id, asking.ask(id, &control::Shards {}).await?)) });
        let locks = async { asking.ask(directory.locks.as_ref()?, &control::Locks { name: None }).await };
        // A survey leaves out the replica sets, because they are large. They matter only while a member is silent.
        let silent = survey.silent();
        let statuses = having(survey, |replication| replication != Replication::Single)
            .filter(|_| !silent.is_empty())
            .map(|id| asking.ask(id, &control::Status {}));
        let (round, statuses, stores, locks, groups) = tokio::join!(
            activity::round(&survey.way, &session, members),
            all(statuses),
            all(stores),
            locks,
            asking.ask(&survey.by, &control::ListGroups {}),
        );
        session.close().await;
        let stores: Vec<(&str, StoreInfo)> = stores.into_iter().flatten().collect();
        for (id, store) in &stores {
            directory.durable.extend(store.kinds.iter().map(|kind| (kind.clone(), (*id).to_owned())));
        }
        let nearest = stores.iter().find(|(id, _)| *id == survey.by).or(stores.first());
        directory.store = nearest.map(|(id, _)| (*id).to_owned());
        let rates = Rates::between(&self.round, &round);
        if !self.round.is_empty() {
            self.remember(age, &rates);
        }
        self.round = round;
        let document = json!({
            "activity": RatesDocument::new(&rates),
            "history": self.history.iter().map(|(_, point)| point.clone()).collect::<Value>(),
            "durable_kinds": directory.durable.keys().collect::<Vec<_>>(),
            "kinds": directory.keyed.keys().chain(directory.durable.keys()).collect::<BTreeSet<_>>(),
            "lost_quorums": quorums::lost(&Vec::from_iter(statuses.into_iter().flatten()), &silent),
            "shards": shards(&stores),
            "locks": locks.as_ref().map(locks_document),
            "groups": each(groups.iter().flatten().take(GROUPS_MAX), Group::new),
            "groups_total": groups.map_or(0, |groups| groups.len()),
        });
        Ok((document, directory))
    }

    fn remember(&mut self, age: Duration, rates: &Rates) {
        let mut layers = BTreeMap::<&str, Rate>::new();
        for ([layer, ..], rate) in &rates.series {
            layers.entry(layer).or_default().add(rate);
            if is_call(layer) {
                layers.entry("calls").or_default().add(rate);
            }
        }
        let layers: BTreeMap<_, _> =
            layers.into_iter().map(|(layer, rate)| (layer, RateDocument::new(&rate))).collect();
        self.history.retain(|(at, _)| *at + HISTORY >= age);
        self.history.push_back((age, json!({"at_ms": age.as_secs_f64() * 1e3, "layers": layers})));
    }
}

#[derive(Clone, Copy)]
struct Asking<'a> {
    survey: &'a Survey,
    session: &'a Session,
}

impl<'a> Asking<'a> {
    fn member(self, id: &str) -> Option<(&'a control::NodeInfo, bool)> {
        Some((&self.survey.members.get(id)?.node, self.survey.on(&self.survey.by)?.reaches(id)?))
    }

    /// A failure leaves a part of the page empty. The findings give the cause.
    async fn ask<C: Command>(self, id: &str, command: &C) -> Option<C::Answer> {
        activity::ask(&self.survey.way, self.session, self.member(id)?, command).await.ok()
    }
}

/// The members that have a dataset of this sort.
fn having(survey: &Survey, wanted: fn(Replication) -> bool) -> impl Iterator<Item = &str> {
    let has =
        move |status: &control::NodeStatus| status.datasets.iter().any(|dataset| wanted(dataset.replication));
    survey.said().filter(move |(_, said)| has(&said.status)).map(|(id, _)| id)
}

/// Each shard as its leader sees it, because only the leader knows the lag. Otherwise the view with the highest term is used.
fn shards(stores: &[(&str, StoreInfo)]) -> Value {
    let mut shards = BTreeMap::<u16, ((u64, bool), &ShardInfo)>::new();
    for (id, shard) in
        stores.iter().flat_map(|(id, store)| store.shards.iter().map(move |shard| (*id, shard)))
    {
        let rank = (shard.term, shard.leader.as_deref() == Some(id));
        if shards.get(&shard.shard).is_none_or(|(best, _)| rank > *best) {
            shards.insert(shard.shard, (rank, shard));
        }
    }
    let document = |(_, shard): (_, &ShardInfo)| {
        json!({
            "shard": shard.shard,
            "leader": shard.leader,
            "serving": shard.is_serving,
            "keys": shard.keys,
            "depth": shard.depth,
            "split_bytes": shard.split_bytes,
            "split_obstacle": shard.split_obstacle,
            "replicas": each(&shard.replicas, Replica::new),
        })
    };
    shards.into_values().map(document).collect()
}

fn locks_document(locks: &LocksInfo) -> Value {
    let names = locks.names.iter().map(|lock| json!({"name": lock.name, "state": lock_state(lock)}));
    json!({
        "leader": locks.leader,
        "voters": each(&locks.voters, Voter::new),
        "names": names.collect::<Value>(),
        "names_total": locks.names_total,
    })
}

fn lock_state(lock: &LockInfo) -> String {
    let holders = lock.holders.iter().take(HOLDERS_MAX);
    let mut parts: Vec<_> =
        holders.map(|holder| format!("{} ({}, token {})", holder.id, holder.mode, holder.token)).collect();
    let more = lock.holders_total.saturating_sub(parts.len() as u64);
    parts.extend((more > 0).then(|| format!("{more} more")));
    format!("held by {}; {} waiting", parts.join(", "), lock.waiting_total)
}

impl Directory {
    fn of(survey: &Survey) -> Self {
        let (mut directory, mut tables) = (Self::default(), BTreeMap::new());
        // The member that the page talks to comes last, and so it is preferred.
        let members = survey.said().chain(survey.on(&survey.by).map(|said| (survey.by.as_str(), said)));
        for (id, said) in members {
            for dataset in &said.status.datasets {
                match dataset.replication {
                    Replication::Ring { .. } => drop(tables.insert(&dataset.subject, id.to_owned())),
                    Replication::Voters => directory.locks = Some(id.to_owned()),
                    _ if dataset.kind.is_empty() => {}
                    _ => drop(directory.keyed.insert(dataset.kind.clone(), id.to_owned())),
                }
            }
        }
        directory.tables = tables.into_values().collect();
        directory
    }

    /// A member that runs this kind of keyed or durable servers.
    pub(super) fn host(&self, kind: &str) -> Option<&str> {
        self.keyed.get(kind).or_else(|| self.durable.get(kind)).map(String::as_str)
    }

    /// A member that has the durable store open.
    pub(super) fn store(&self) -> Option<Recipient> {
        on(self.store.as_ref()?)
    }

    /// Each layer's data for a key. It starts no server and changes nothing. A layer that fails is listed with its error.
    pub(super) async fn find(&self, session: &Session, key: &str) -> Value {
        let mut found = Found(Vec::new());
        let active = session.ask(&control::Active { key: key.into() }).await;
        for control::ActiveKey { kind, node, .. } in found.or_error("keyed", active) {
            let state = session
                .ask_on(on(&node.id), &control::KeyState { kind: kind.clone(), key: key.into() })
                .await;
            let (layer, name) = if kind == "$names" { ("name", "") } else { ("keyed", kind.as_str()) };
            found.add(layer, name, state.map(|state| state.map(|state| (node.id, state))));
        }
        let inspections = self.durable.iter().map(|(kind, id)| async move {
            (kind, session.ask_on(on(id), &control::InspectKey { kind: kind.clone(), key: key.into() }).await)
        });
        for (kind, stored) in all(inspections).await {
            found.add("durable", kind, stored.map(durable_state));
        }
        let mut tables = BTreeMap::new();
        for id in &self.tables {
            let open = found.or_error("table", session.ask_on(on(id), &control::Tables {}).await);
            tables.extend(open.into_iter().map(|table| (table.name, id)));
        }
        for (name, id) in tables {
            let request = TableRequest::Get { key: TableKey { row: key.into(), field: None } };
            let get = control::Table { name: name.clone(), request, wait_ms: session.timeout_ms() };
            found.add("table", &name, session.ask_on(on(id), &get).await.map(row));
        }
        if let Some(id) = self.locks.as_ref() {
            let locks = session.ask_on(on(id), &control::Locks { name: Some(key.into()) }).await;
            found.add("lock", "", locks.map(|locks| Some((String::new(), lock_state(locks.names.first()?)))));
        }
        found.0.into()
    }
}

fn on(id: &str) -> Option<Recipient> {
    Some(Recipient::Node(id.to_owned()))
}

/// A durable key exists as long as it has a state, a reminder or a waiting message.
fn durable_state(stored: StoredKey) -> Option<(String, String)> {
    let without_state =
        (!stored.pending.is_empty()).then(|| "no state, only reminders or waiting messages".to_owned());
    let state = stored.state.or(stored.state_type).or(without_state)?;
    Some((format!("{}, shard {}", stored.leader, stored.shard), state))
}

/// A row's values and fields, one on each line.
fn row(answer: TableAnswer) -> Option<(String, String)> {
    let TableAnswer::Entries { entries, .. } = answer else { return None };
    let lines = entries.iter().flat_map(|entry| {
        let field = entry.key.field.as_ref().map(|field| format!("{}: ", String::from_utf8_lossy(field)));
        entry.values.iter().map(move |value| format!("{}{value}", field.as_deref().unwrap_or_default()))
    });
    Some((String::new(), lines.collect::<Vec<_>>().join("\n"))).filter(|(_, lines)| !lines.is_empty())
}

struct Found(Vec<Value>);

impl Found {
    /// `outcome` is the place and the state, if the key exists. A state stays a text, since a browser would round its numbers.
    fn add(&mut self, layer: &str, name: &str, outcome: Result<Option<(String, String)>>) {
        self.0.push(match outcome {
            Ok(None) => return,
            Ok(Some((on, state))) => json!({"layer": layer, "name": name, "on": on, "state": state}),
            Err(error) => json!({"layer": layer, "name": name, "error": brief(&error.to_string())}),
        });
    }

    fn or_error<T>(&mut self, layer: &str, listed: Result<Vec<T>>) -> Vec<T> {
        listed.unwrap_or_else(|error| {
            self.add(layer, "", Err(error));
            Vec::new()
        })
    }
}

/// With at most one poll a second, the history has 600 points.
const HISTORY: Duration = Duration::from_secs(600);
/// As many as `clusterluck locks` lists of locks.
const GROUPS_MAX: usize = 500;
const HOLDERS_MAX: usize = 10;
