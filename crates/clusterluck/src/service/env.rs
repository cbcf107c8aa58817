//! A node's settings from the environment variables of `clusterluck start`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::str::FromStr;

use control::process::duration;
use gossip::RingName;
use gossip::discovery::dns;
use gossip::liveness::{Detector, Pace, RemoveAfter};
use netkernel::input::variable::{self, Mistake};
use netkernel::{Address, Cookie, NodeId};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::builder::Builder;
use crate::client::{self, Client};

/// An environment variable is missing or invalid. The error never contains a variable's value if that is a cookie.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{variable}: {reason}")]
#[non_exhaustive]
pub struct EnvError {
    /// The variable's name.
    pub variable: String,
    /// Why it is invalid.
    pub reason: String,
}

impl Builder {
    /// Reads the environment variables of `clusterluck start`, with the same defaults. Later calls on the builder override them.
    /// For an address, a folder, the cookie's source, the membership or the store, the start then logs a warning with both values.
    ///
    /// | `CLUSTERLUCK_…` | sets |
    /// |---|---|
    /// | `ID` | the node's id; required |
    /// | `LISTEN`, `ADVERTISE` | [`listen`](Self::listen), by default `127.0.0.1:7022`, and [`advertise`](Self::advertise) |
    /// | `COOKIE_FILE`, or else `COOKIE` | [`cookie_file`](Self::cookie_file) or [`cookie`](Self::cookie) |
    /// | `MEET`, `EXPECT`, `RING` | [`meet`](Self::meet), [`expect`](Self::expect), [`ring`](Self::ring) |
    /// | `DATA_DIR`, `WEIGHT`, `ZONE`, `TAGS` | [`data_dir`](Self::data_dir), [`weight`](Self::weight), [`zone`](Self::zone), [`tag`](Self::tag) |
    /// | `IN_MEMORY` | [`in_memory`](Self::in_memory) |
    /// | `PACE`, `REMOVE_AFTER`, `REMOVE_MAX` | [`detector`](Self::detector) and [`removal`](Self::removal) |
    /// | `GRACE`, `LEAVE_ON_EXIT`, `METRICS_LISTEN` | [`grace`](Self::grace), [`leave_on_exit`](Self::leave_on_exit), [`metrics_listen`](Self::metrics_listen) |
    /// | `TLS`, `DURABLE`, `LOCKS`, `TABLES` | `tls`, `durable`, `locks`, and tables of JSON values. Each needs its feature |
    /// | `ARCHIVE`, `HOLD_STORE_VERSION` | `archive` and `hold_store_version`, with the feature `durable` |
    ///
    /// Lists are separated by commas. Surrounding white space and quotes are ignored, and an empty variable counts as unset. These
    /// are errors: an empty `COOKIE`, quotes around an id or a ring's name, a comment, and a `~` or `$NAME` that no shell has expanded.
    ///
    /// # Errors
    ///
    /// [`EnvError`] names the first variable that is wrong.
    pub fn from_env() -> Result<Self, EnvError> {
        control::first_process::obey_signals();
        Self::from_vars(std::env::vars_os())
    }

    /// Like [`from_env`](Self::from_env), from these names and values.
    ///
    /// # Errors
    ///
    /// As [`from_env`](Self::from_env).
    pub fn from_vars(
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Result<Self, EnvError> {
        let env = Env::of(variables);
        env.configure(Self::new(env.id()?))
    }

    /// Like [`from_vars`](Self::from_vars), with a default folder. A node without seeds needs no id either.
    #[cfg(feature = "durable")]
    pub(crate) fn in_folder(
        folder: &std::path::Path,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, EnvError> {
        let env = Env::of(variables);
        let is_set = |name| env.read(name, parse::<String>) != Ok(None);
        let is_alone = !is_set("ID") && !is_set("MEET");
        let mut builder = Self::new(if is_alone { "local".to_owned() } else { env.id()? });
        builder.takes_any_port = is_alone && !is_set("LISTEN") && !is_set("ADVERTISE");
        let builder = env.configure(builder.data_dir(folder))?;
        // Every deployment replaces the folder. That matters only if it has data.
        if let Some(applied) = builder.variables.get("DATA_DIR")
            && std::path::absolute(applied).ok() != std::path::absolute(folder).ok()
            && storage::exists(&folder.join("durable"))
        {
            builder.warn_of_disagreement("DATA_DIR", &folder.display().to_string(), applied);
        }
        Ok(builder)
    }
}

impl client::Builder {
    /// Reads those [variables of a node](Builder::from_env) that a client or a worker needs: `CLUSTERLUCK_MEET` for its seeds, by default
    /// `127.0.0.1:7022`, and `COOKIE_FILE` or `COOKIE`, `RING` and `TLS`. It ignores the others.
    ///
    /// # Errors
    ///
    /// [`EnvError`] names the first variable that is wrong.
    pub fn from_env() -> Result<Self, EnvError> {
        control::first_process::obey_signals();
        Self::from_vars(std::env::vars_os())
    }

    /// Like [`from_env`](Self::from_env), from these names and values.
    ///
    /// # Errors
    ///
    /// As [`from_env`](Self::from_env).
    pub fn from_vars(
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Result<Self, EnvError> {
        let env = Env::of(variables);
        let builder = match env.list("MEET", seed)? {
            seeds if seeds.is_empty() => Client::builder().seed(LISTEN),
            seeds => seeds.into_iter().fold(Client::builder(), Self::seed),
        };
        let builder = env.cookie(builder, Self::cookie_file, Self::cookie)?;
        env.check_feature("TLS", "tls", cfg!(feature = "tls"))?;
        #[cfg(feature = "tls")]
        let builder = env.apply(builder, "TLS", parse::<String>, Self::tls)?;
        env.apply(builder, "RING", parse::<RingName>, |builder, ring| builder.ring(ring.as_str()))
    }
}

/// The variables by name, without their prefix. `None` is a value that is not UTF-8.
struct Env(BTreeMap<String, Option<Zeroizing<String>>>);

impl Env {
    fn of(variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>) -> Self {
        let ours = variables.into_iter().filter_map(|(name, value)| {
            let name = name.into().to_str()?.strip_prefix(PREFIX)?.to_owned();
            Some((name, value.into().into_string().ok().map(Zeroizing::new)))
        });
        Self(ours.collect())
    }

    fn id(&self) -> Result<String, EnvError> {
        let id = self.read("ID", parse::<NodeId>)?.ok_or_else(|| error("ID", "set it to the node's id"))?;
        Ok(id.to_string())
    }

    fn configure(&self, builder: Builder) -> Result<Builder, EnvError> {
        let mut builder = self.features(self.process(self.membership(self.network(builder)?)?)?)?;
        builder.variables = builder.settings();
        builder.variables.retain(|name, _| matches!(self.text(name), Ok(Some(text)) if !text.is_empty()));
        Ok(builder)
    }

    fn network(&self, builder: Builder) -> Result<Builder, EnvError> {
        let listen = self.read("LISTEN", address)?.unwrap_or_else(|| LISTEN.to_owned());
        let builder = self.apply(builder.listen(listen), "ADVERTISE", address, Builder::advertise)?;
        self.cookie(builder, Builder::cookie_file, Builder::cookie)
    }

    fn cookie<B>(
        &self,
        builder: B,
        set_file: fn(B, String) -> B,
        set: fn(B, Cookie) -> B,
    ) -> Result<B, EnvError> {
        if let Some(path) = self.read("COOKIE_FILE", parse::<String>)? {
            return Ok(set_file(builder, path));
        }
        // A secret that a template has left empty must not fall back to another cookie.
        match self.text("COOKIE")? {
            Some(text) => Ok(set(builder, text.parse().map_err(|reason| error("COOKIE", reason))?)),
            None => Ok(builder),
        }
    }

    fn membership(&self, mut builder: Builder) -> Result<Builder, EnvError> {
        for seed in self.list("MEET", seed)? {
            builder = builder.meet(seed);
        }
        for (key, value) in self.list("TAGS", tag)? {
            builder = builder.tag(key, value);
        }
        builder = self.apply(builder, "EXPECT", parse, Builder::expect)?;
        builder =
            self.apply(builder, "RING", parse::<RingName>, |builder, ring| builder.ring(ring.as_str()))?;
        builder = self.apply(builder, "WEIGHT", weight, Builder::weight)?;
        builder = self.apply(builder, "ZONE", parse::<String>, Builder::zone)?;
        builder =
            self.apply(builder, "PACE", pace, |builder, pace| builder.detector(Detector::swim(pace)))?;
        match (self.read("REMOVE_AFTER", duration)?, self.read("REMOVE_MAX", parse)?) {
            (Some(after), max) => Ok(builder.removal(RemoveAfter { after, max_per_hour: max.unwrap_or(1) })),
            (None, _) => Ok(builder),
        }
    }

    fn process(&self, mut builder: Builder) -> Result<Builder, EnvError> {
        builder = self.apply(builder, "DATA_DIR", parse::<String>, Builder::data_dir)?;
        if self.read("IN_MEMORY", variable::boolean)? == Some(true) {
            builder = builder.in_memory();
        }
        builder = self.apply(builder, "GRACE", duration, Builder::grace)?;
        builder = self.apply(builder, "METRICS_LISTEN", address, Builder::metrics_listen)?;
        self.apply(builder, "LEAVE_ON_EXIT", variable::boolean, Builder::leave_on_exit)
    }

    /// A variable of a feature that is not built in is an error: the node would run without TLS, or without its replicas.
    fn features(&self, builder: Builder) -> Result<Builder, EnvError> {
        for (name, feature, is_built) in [
            ("TLS", "tls", cfg!(feature = "tls")),
            ("DURABLE", "durable", cfg!(feature = "durable")),
            ("ARCHIVE", "durable", cfg!(feature = "durable")),
            ("LOCKS", "locks", cfg!(feature = "locks")),
            ("TABLES", "table", cfg!(feature = "table")),
        ] {
            self.check_feature(name, feature, is_built)?;
        }
        #[cfg(feature = "tls")]
        let builder = self.apply(builder, "TLS", parse::<String>, Builder::tls)?;
        #[cfg(feature = "durable")]
        let builder = self.apply(builder, "DURABLE", parse::<NodeId>, |builder, founder| {
            builder.founded_by(founder.as_str()).declare(|cluster| async move {
                let founded =
                    |settings| cluster.with_founder(settings, founder.as_str(), "CLUSTERLUCK_DURABLE");
                Ok(cluster.open_store(None, founded).await.map(drop)?)
            })
        })?;
        #[cfg(feature = "durable")]
        let builder =
            self.apply(builder, "HOLD_STORE_VERSION", variable::boolean, Builder::hold_store_version)?;
        // A mistaken URL may contain a secret, so the error does not quote it.
        #[cfg(feature = "durable")]
        let builder = match self.text("ARCHIVE")?.filter(|text| !text.is_empty()) {
            Some(text) => builder.archive(text.parse().map_err(|reason| error("ARCHIVE", reason))?),
            None => builder,
        };
        #[cfg(feature = "locks")]
        let builder = match self.list("LOCKS", parse::<NodeId>)? {
            voters if voters.is_empty() => builder,
            voters => builder.locks(voters),
        };
        #[cfg(feature = "table")]
        let builder = self.list("TABLES", table)?.into_iter().fold(builder, |builder, (name, replicas)| {
            builder.table_with::<table::Json>(&name, move |table| table.copies(replicas))
        });
        Ok(builder)
    }

    fn check_feature(&self, name: &str, feature: &str, is_built: bool) -> Result<(), EnvError> {
        if !is_built && self.read(name, parse::<String>)?.is_some() {
            return Err(error(name, format!("this program is built without the feature `{feature}`")));
        }
        Ok(())
    }

    /// Sets a variable's value on the builder, if it has one.
    fn apply<B, T>(
        &self,
        builder: B,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
        set: impl FnOnce(B, T) -> B,
    ) -> Result<B, EnvError> {
        Ok(match self.read(name, parse)? {
            Some(value) => set(builder, value),
            None => builder,
        })
    }

    fn read<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Option<T>, EnvError> {
        let text = self.text(name)?.filter(|text| !text.is_empty());
        text.map(|text| parse(text).map_err(|reason| invalid(name, text, &reason))).transpose()
    }

    fn list<T>(&self, name: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<Vec<T>, EnvError> {
        let items = self.raw(name)?.map(|raw| variable::list(&format!("{PREFIX}{name}"), raw));
        let items = items.transpose().map_err(|mistake| error(name, mistake))?.unwrap_or_default();
        items.iter().map(|item| parse(item).map_err(|reason| invalid(name, item, &reason))).collect()
    }

    /// An empty text if the variable is set to nothing.
    fn text(&self, name: &str) -> Result<Option<&str>, EnvError> {
        let value = |raw| variable::value(&format!("{PREFIX}{name}"), raw).map(Option::unwrap_or_default);
        self.raw(name)?.map(value).transpose().map_err(|mistake| error(name, mistake))
    }

    fn raw(&self, name: &str) -> Result<Option<&OsStr>, EnvError> {
        match self.0.get(name) {
            None => Ok(None),
            Some(None) => Err(error(name, Mistake::NotText)),
            Some(Some(text)) => Ok(Some(OsStr::new(text.as_str()))),
        }
    }
}

fn error(name: &str, reason: impl Display) -> EnvError {
    EnvError {
        variable: format!("{PREFIX}{name}"),
        reason: netkernel::input::quote::shortened(&reason.to_string()),
    }
}

fn invalid(name: &str, text: &str, reason: &str) -> EnvError {
    error(name, format_args!("invalid value `{}`: {reason}", text.escape_debug()))
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

fn address(text: &str) -> Result<String, String> {
    parse::<Address>(text).map(|address| address.to_string())
}

fn seed(text: &str) -> Result<String, String> {
    dns::parse(text).map(|seed| seed.to_string()).map_err(|error| error.to_string())
}

fn weight(text: &str) -> Result<u32, String> {
    let weight = text.parse().ok().filter(|weight| *weight <= hashring::WEIGHT_MAX);
    weight.ok_or_else(|| format!("a weight is a whole number from 0 to {}", hashring::WEIGHT_MAX))
}

fn pace(text: &str) -> Result<Pace, String> {
    match text {
        "lan" => Ok(Pace::lan()),
        "wan" => Ok(Pace::wan()),
        "busy" => Ok(Pace::busy()),
        _ => Err("expected lan, wan or busy".to_owned()),
    }
}

fn tag(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("a tag is key=value")?;
    Ok((key.to_owned(), value.to_owned()))
}

#[cfg(feature = "table")]
fn table(text: &str) -> Result<(String, usize), String> {
    let (name, replicas) = text.split_once(':').unwrap_or((text, "3"));
    Ok((name.to_owned(), replicas.parse().map_err(|_| "a table is name or name:replicas")?))
}

const PREFIX: &str = "CLUSTERLUCK_";
/// Where the command line looks for a node.
const LISTEN: &str = "127.0.0.1:7022";

#[cfg(test)]
#[cfg(feature = "durable")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_node_without_settings_takes_a_free_port_when_its_own_is_taken() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = taken.local_addr().unwrap();
        let start = async |variable: Option<(&str, &str)>| {
            let folder = tempfile::tempdir().unwrap();
            let variable = variable.map(|(name, value)| (name.into(), value.into()));
            let builder = Builder::in_folder(folder.path(), variable).unwrap();
            let builder = builder.cookie(Cookie::generate().unwrap()).listen(taken.to_string());
            builder.start().await.map(|cluster| cluster.address().port())
        };
        assert_ne!(start(None).await.unwrap(), taken.port());
        for variable in [("CLUSTERLUCK_ID", "ash"), ("CLUSTERLUCK_LISTEN", "127.0.0.1:0")] {
            let error = start(Some(variable)).await.unwrap_err().to_string();
            assert!(error.contains(&taken.to_string()), "{error}");
        }
    }
}
