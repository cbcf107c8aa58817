//! Asks the members that are up which schedules and limits their programs declare.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use durable::seams::hosting::HostingCaller;
use durable::{Caller, Schedule};
use futures_util::future::join_all;
use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use crate::format::payload::Payload;
use crate::format::timetable::Overlap;
use crate::queue::Limits;

/// What a program declares for one key of a durable kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Declaration {
    Schedule(Schedule, Payload, Overlap),
    Queue(Limits),
}

/// Those of one durable kind, by key. Each node has a gen_server that answers with its own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Declarations(pub(crate) BTreeMap<String, Declaration>);

/// Asks for the declaration of one key, or for all.
#[derive(Debug, Serialize, Deserialize)]
struct ListDeclarations(Option<String>);

pub(super) struct Survey {
    pub(super) answers: Vec<(NodeId, Declarations)>,
    /// How many members seem to be up, and have not answered.
    pub(super) silent: usize,
}

/// The members that declare the same for a key, or nothing.
pub(super) struct Group<'a> {
    pub(super) declaration: Option<&'a Declaration>,
    pub(super) members: Vec<&'a str>,
}

/// The keys of a durable kind that the members declare differently, each with a text for people.
#[doc(hidden)]
pub async fn disagreements(store: &Caller, kind: &str) -> Vec<(String, String)> {
    let survey = Survey::take(store, kind, None).await;
    let keys = BTreeSet::from_iter(survey.answers.iter().flat_map(|(_, declared)| declared.0.keys()));
    keys.into_iter().filter_map(|key| Some((key.clone(), survey.disagreement(key)?))).collect()
}

impl Survey {
    pub(super) async fn take(store: &Caller, kind: &str, key: Option<&str>) -> Self {
        let ask = |member: NodeId| async move {
            let server = store.system().addr::<Declarations>(&member, server_name(kind));
            let declared = server.call(ListDeclarations(key.map(str::to_owned))).timeout(TIMEOUT).await;
            Some((member, declared.ok()?))
        };
        let answers = join_all(store.members_with(kind).into_iter().map(ask)).await;
        let silent = answers.iter().filter(|answer| answer.is_none()).count();
        Self { answers: answers.into_iter().flatten().collect(), silent }
    }

    /// The largest first.
    pub(super) fn groups(&self, key: &str) -> Vec<Group<'_>> {
        let mut groups: Vec<Group<'_>> = Vec::new();
        for (member, declared) in &self.answers {
            let declaration = declared.0.get(key);
            match groups.iter_mut().find(|group| group.declaration == declaration) {
                Some(group) => group.members.push(member.as_str()),
                None => groups.push(Group { declaration, members: vec![member.as_str()] }),
            }
        }
        groups.sort_by_key(|group| (Reverse(group.members.len()), group.declaration.is_none()));
        groups
    }

    /// It shows no input, which may be secret.
    pub(super) fn disagreement(&self, key: &str) -> Option<String> {
        let groups = self.groups(key);
        let first = groups.iter().find_map(|group| group.declaration).filter(|_| groups.len() > 1)?;
        let describe = |group: &Group<'_>| {
            let declared = match group.declaration {
                None => "not declared".to_owned(),
                Some(Declaration::Queue(limits)) => limits.describe(),
                Some(Declaration::Schedule(schedule, input, overlap)) => {
                    let is_same =
                        matches!(first, Declaration::Schedule(_, first, _) if is_same(first, input));
                    format!(
                        "`{schedule}` with `{overlap}`{}",
                        if is_same { "" } else { " and another input" }
                    )
                }
            };
            format!("{declared} on {}", group.members.join(", "))
        };
        Some(Vec::from_iter(groups.iter().map(describe)).join("; "))
    }
}

impl PartialEq for Declaration {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Schedule(schedule, input, overlap), Self::Schedule(other, other_input, other_overlap)) => {
                schedule == other && overlap == other_overlap && is_same(input, other_input)
            }
            (Self::Queue(limits), Self::Queue(other)) => limits == other,
            _ => false,
        }
    }
}

/// Each process writes a `HashMap` in another order.
fn is_same(input: &Payload, other: &Payload) -> bool {
    input == other || input.digest() == other.digest()
}

impl Declarations {
    /// Answers the surveys of a durable kind on this node.
    pub(crate) fn serve(self, store: &Caller, kind: &str) {
        if let Err(error) = store.system().spawn(server_name(kind), self).unlisted().begin() {
            tracing::warn!(
                kind,
                error = error.to_string(),
                "other members cannot read this node's declarations"
            );
        }
    }
}

fn server_name(kind: &str) -> String {
    format!("{kind}/declarations")
}

impl GenServer for Declarations {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<ListDeclarations>();
    }
}

impl HandleCall<ListDeclarations> for Declarations {
    async fn call(&mut self, list: ListDeclarations, reply: ReplyTo<Self>, _: &mut Cx<Self>) -> Outcome {
        let wanted = self.0.iter().filter(|(key, _)| list.0.as_ref().is_none_or(|wanted| wanted == *key));
        reply.send(Self(wanted.map(|(key, declaration)| (key.clone(), declaration.clone())).collect()))
    }
}

impl Wire for ListDeclarations {
    const TAG: &'static str = "workflow.list_declarations";
}

impl Request for ListDeclarations {
    type Reply = Declarations;
}

/// A schedule's turn waits for the answers.
const TIMEOUT: Duration = Duration::from_millis(500);
