//! `keys`: online rotation of the cluster's cookie.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Subcommand;
use clusterluck::control::{AddKey, KeysInfo, ListKeys, RetireKey, UseKey};
use clusterluck::netkernel::{Cookie, KeyName};

use crate::all_members::{AllMembers, Answers};
use crate::args::Options;
use crate::client::Session;
use crate::cookie;
use crate::output::{self, Answer, Format};
use crate::render::json::{document, each};
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, GOOD, STRONG, counted, listed, printable};

#[derive(Debug, Subcommand)]
pub(crate) enum Keys {
    /// List the cookies that members accept, by name, and which peers use each
    List,
    /// Make all members accept an additional cookie: step 1
    Add {
        /// The file that holds the cookie; `-` reads standard input
        file: PathBuf,
    },
    /// Make all members connect with this cookie: step 2, once all accept it
    Use {
        /// Its name, as `keys list` shows it, or a file that holds it
        #[arg(value_name = "KEY|FILE")]
        which: String,
    },
    /// Make all members reject this cookie: step 3, once no peer uses it
    Retire {
        /// Its name, as `keys list` shows it, or a file that holds it
        #[arg(value_name = "KEY|FILE")]
        which: String,
        /// Retire it even if peers still use it, or members do not answer
        #[arg(long)]
        force: bool,
    },
}

impl Keys {
    /// Whether it reads standard input.
    pub(super) fn is_piped(&self) -> bool {
        match self {
            Self::List => false,
            Self::Add { file } => file == Path::new("-"),
            Self::Use { which } | Self::Retire { which, .. } => which == "-",
        }
    }

    pub(super) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let step = self.read().await?;
        let session = Session::open(options, format).await?;
        let answered = match AllMembers::of(options, &session).await {
            Ok(members) => step.take(options, &members).await,
            Err(error) => Err(error),
        };
        session.close().await;
        answered?.print(format)
    }

    /// Reads the files that it names, before any member is contacted.
    async fn read(self) -> Result<Step> {
        Ok(match self {
            Self::List => Step::List,
            Self::Add { file } => Step::Add(cookie::read(&file).await?),
            Self::Use { which } => Step::Use(name(&which).await?),
            Self::Retire { which, force } => Step::Retire { name: name(&which).await?, force },
        })
    }
}

/// The step that all members execute.
enum Step {
    List,
    Add(Cookie),
    Use(KeyName),
    Retire { name: KeyName, force: bool },
}

impl Step {
    async fn take(self, options: &Options, members: &AllMembers<'_>) -> Result<Answer> {
        match self {
            Self::List => Ok(list(&members.run(&ListKeys {}).await)),
            Self::Add(cookie) => {
                let added = members.run(&AddKey { cookie: cookie.reveal().to_owned() }).await;
                Ok(done(cookie.name(), "accept", &added))
            }
            Self::Use(name) => {
                let used = members.run(&UseKey { name: name.to_string() }).await;
                Ok(done(name, "dial with", &used))
            }
            Self::Retire { name, force } => retire(options, members, name, force).await,
        }
    }
}

/// The name of a key that is given by name or by file.
async fn name(which: &str) -> Result<KeyName> {
    match which.parse() {
        Ok(name) => Ok(name),
        Err(_) => Ok(cookie::read(Path::new(which)).await?.name()),
    }
}

/// Retires a key everywhere, or nowhere if it is in use. A member that does not answer may use it, too.
async fn retire(options: &Options, members: &AllMembers<'_>, name: KeyName, force: bool) -> Result<Answer> {
    let retire = RetireKey { name: name.to_string(), force, asks: true };
    let table = Uses::of(&members.run(&retire).await);
    let Some(key) = table.keys.get(&retire.name) else {
        let which = if table.missed.is_empty() { "" } else { " that has answered" };
        bail!("no member{which} accepts the key {name}")
    };
    if !key.primary_on.is_empty() {
        let dials = if key.primary_on.len() == 1 { "dials" } else { "dial" };
        bail!(
            "{} {dials} with the key {name}: `clusterluck keys use` another first",
            listed_ids(&key.primary_on)
        );
    }
    if let Some(users) = key.users().filter(|_| !force) {
        bail!(
            "the key {name} is in use, and nothing was changed: {users} would be disconnected; give them another cookie first, or disconnect them with --force"
        );
    }
    if !table.missed.is_empty() && !force {
        let missed = listed(&table.missed.keys().map(String::as_str).collect::<Vec<_>>());
        bail!(
            "no answer from {missed}, where the key {name} may be in use, and nothing was changed: retry when all members answer, remove those that are permanently lost, or disconnect them with --force"
        );
    }
    let retired = members.run(&RetireKey { asks: false, ..retire }).await;
    let own = cookie::find(options)?;
    if own.cookie.name() == name {
        output::warn(&format!("the members now reject {}: replace it with the new cookie", own.source));
    }
    Ok(done(name, "reject", &retired))
}

/// The result of a step. Every member needs the step, so a missed member is a failure.
fn done(name: KeyName, what: &str, answers: &Answers<KeysInfo>) -> Answer {
    let uses = Uses::of(answers);
    let mut text =
        format!("{} {what} {STRONG}{name}{STRONG:#}\n", counted(uses.answered.len() as u64, "member"));
    if !uses.without_data_dir.is_empty() {
        text += &format!(
            "{} without a data directory: the change is lost at the next restart, so also change the configured cookie\n",
            listed_ids(&uses.without_data_dir)
        );
    }
    let (members, not_kept_by) = (uses.answered.clone(), uses.without_data_dir.clone());
    let data = Applied { name: name.to_string(), members, not_kept_by, missed: uses.missed() };
    Answer::new(data, text + &uses.missed_text()).failing(!uses.missed.is_empty())
}

fn list(answers: &Answers<KeysInfo>) -> Answer {
    let uses = Uses::of(answers);
    let mut table = Table::new(["key", "accepted by", "primary on", "needed by"]);
    let all = answers.len();
    let of_all = |ids: &BTreeSet<String>| match ids.len() {
        0 => Cell::from("-"),
        some if some == all => Cell::styled(format!("all {all}"), GOOD),
        _ => listed_ids(ids).into(),
    };
    // The most common primary key comes first.
    let mut keys: Vec<_> = uses.keys.iter().collect();
    keys.sort_by_key(|(_, key)| Reverse(key.primary_on.len()));
    for (name, key) in &keys {
        let needed_by = key.users().unwrap_or_else(|| "-".to_owned());
        table.row([
            name.as_str().into(),
            of_all(&key.accepted_by),
            of_all(&key.primary_on),
            needed_by.into(),
        ]);
    }
    let keys = each(&keys, |(name, key)| Named { name: (*name).clone(), key: (*key).clone() });
    let data = Listed { keys, missed: uses.missed() };
    Answer::new(data, format!("{table}{}", uses.missed_text()))
}

/// The members' reports on their keys.
#[derive(Default)]
struct Uses {
    keys: BTreeMap<String, Key>,
    answered: BTreeSet<String>,
    /// The members that lose their keys at a restart.
    without_data_dir: BTreeSet<String>,
    /// The members that did not answer, with the reasons.
    missed: BTreeMap<String, String>,
}

document! {
    #[derive(Default, Clone)]
    struct Key {
        #[cfg_attr(test, schemars(inner(length(min = 1, max = 255))))]
        accepted_by: BTreeSet<String>,
        /// Members that use it for outgoing connections.
        #[cfg_attr(test, schemars(inner(length(min = 1, max = 255))))]
        primary_on: BTreeSet<String>,
        /// Nodes that share only this key with a connected member.
        #[cfg_attr(test, schemars(inner(length(min = 1, max = 255))))]
        needed_by: BTreeSet<String>,
        /// Clients that share only this key with a member; the maximum over all members.
        clients: u64,
    }

    struct Applied {
        #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{8}$")))]
        name: String,
        /// Members that have applied the step.
        #[cfg_attr(test, schemars(inner(length(min = 1, max = 255))))]
        members: BTreeSet<String>,
        /// Members without a data directory, which lose the change when they stop.
        #[cfg_attr(test, schemars(inner(length(min = 1, max = 255))))]
        not_kept_by: BTreeSet<String>,
        missed: Vec<Missed>,
    }

    struct Listed { keys: Vec<Named>, missed: Vec<Missed> }

    struct Named {
        #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{8}$")))]
        name: String,
        #[serde(flatten)]
        key: Key,
    }

    struct Missed {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        reason: String,
    }
}

impl Uses {
    fn of(answers: &Answers<KeysInfo>) -> Self {
        let mut uses = Self::default();
        for (id, answer) in answers {
            let info = match answer {
                Ok(info) => info,
                Err(error) => {
                    uses.missed.insert(id.clone(), format!("{error:#}"));
                    continue;
                }
            };
            uses.answered.insert(id.clone());
            if !info.kept {
                uses.without_data_dir.insert(id.clone());
            }
            for (place, held) in info.keys.iter().enumerate() {
                let key = uses.keys.entry(held.name.clone()).or_default();
                key.accepted_by.insert(id.clone());
                if place == 0 {
                    key.primary_on.insert(id.clone());
                }
                key.needed_by.extend(held.needed_by.iter().cloned());
                key.clients = key.clients.max(held.clients);
            }
        }
        uses
    }

    fn missed(&self) -> Vec<Missed> {
        each(self.missed.clone(), |(id, reason)| Missed { id, reason })
    }

    fn missed_text(&self) -> String {
        let missed = self.missed.iter().map(|(id, reason)| {
            format!("{BAD}missed{BAD:#} {STRONG}{}{STRONG:#}: {}\n", printable(id), printable(reason))
        });
        missed.collect()
    }
}

impl Key {
    /// Describes the peers that have no other key. `None` if there are none.
    fn users(&self) -> Option<String> {
        let clients = (self.clients > 0).then(|| counted(self.clients, "client"));
        let users: Vec<&str> = self.needed_by.iter().chain(&clients).map(String::as_str).collect();
        (!users.is_empty()).then(|| listed(&users))
    }
}

fn listed_ids(ids: &BTreeSet<String>) -> String {
    listed(&ids.iter().map(String::as_str).collect::<Vec<_>>())
}
