//! `join`, `meet`, `leave`: the node's own membership.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use clusterluck::control::{self, Departed, Recipient};
use clusterluck::gossip::RingName;
use clusterluck::netkernel::{Address, NodeId};

use super::change::{Wait, spread};
use super::ok_to_stop::RiskDocument;
use crate::args::{address, seed};
use crate::client::Session;
use crate::output::{Answer, Progress};
use crate::render::json::{document, each};
use crate::render::text::{NOTE, STRONG, printable};

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// The ring's name
    ring: RingName,
    #[command(flatten)]
    wait: Wait,
}

impl Join {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { ring, wait: Wait { wait } } = self;
        let command = control::Join { ring: ring.to_string(), wait_ms: session.wait_ms(wait) };
        session.change(&command, wait).await?;
        Ok(Answer::done(format!(
            "{STRONG}{}{STRONG:#} is in ring `{ring}`{}",
            session.node_id(),
            spread(wait)
        )))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Meet {
    /// The expected id of the node; or its address as host:port, as for `start --meet`, to accept any id
    #[arg(value_name = "ID")]
    target: String,
    /// Its host
    #[arg(requires = "at_port")]
    host: Option<String>,
    /// Its port
    #[arg(value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    at_port: Option<u16>,
    #[command(flatten)]
    wait: Wait,
}

impl Meet {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let wait = self.wait.wait;
        let (id, address) = self.id_and_address()?;
        let (host, port) = (address.host().to_owned(), address.port());
        session.change(&control::Meet { id, host, port, wait_ms: session.wait_ms(wait) }, wait).await?;
        Ok(Answer::done(format!(
            "{STRONG}{}{STRONG:#} has met the node at {address}{}",
            session.node_id(),
            spread(wait)
        )))
    }

    /// The expected id, which is empty for any, and the address.
    fn id_and_address(self) -> Result<(String, Address)> {
        let target = self.target;
        match (self.host, self.at_port) {
            (Some(host), Some(port)) => {
                let id: NodeId =
                    target.parse().map_err(|error| anyhow!("`{target}` is not a valid node id: {error}"))?;
                Ok((id.into(), address(&host, port)?))
            }
            _ => match seed(&target) {
                Ok(address) => Ok((String::new(), address)),
                Err(_) => bail!("`{target}` is not an address: give <id> <host> <port>, or <host>:<port>"),
            },
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// Leave at once, without handing data over; it reports what may be lost
    #[arg(short, long)]
    force: bool,
}

impl Leave {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let (id, force) = (session.node_id(), self.force);
        let text = format!("{STRONG}{id}{STRONG:#} is in no ring now");
        let departed = depart(session, None, force).await?;
        if departed.risks.is_empty() {
            return Ok(Answer::done(text));
        }
        let losses =
            departed.risks.iter().map(|risk| format!("\n{NOTE}!{NOTE:#} {}", printable(&risk.message)));
        Ok(Answer::new(
            Forced { risks: each(&departed.risks, RiskDocument::new) },
            text + &losses.collect::<String>(),
        ))
    }
}

document! {
    /// Only from `leave --force`, if it put data or a quorum at risk.
    struct Forced { risks: Vec<RiskDocument> }
}

/// Makes a member leave, by default the session's node, and shows the progress of its hand-over.
pub(crate) async fn depart(session: &Session, member: Option<&str>, force: bool) -> Result<Departed> {
    let (to, id) = (member.map(|id| Recipient::Node(id.to_owned())), member.unwrap_or(session.node_id()));
    let watch = async {
        let mut progress = Progress::new(session.format);
        loop {
            tokio::time::sleep(PROGRESS_EVERY).await;
            let Ok(status) = session.ask_on(to.clone(), &control::Status {}).await else { continue };
            let remaining: Vec<String> = status.remaining.iter().map(ToString::to_string).collect();
            if !remaining.is_empty() {
                progress.show(format!("{id} is handing over: {} left", remaining.join(", ")));
            }
        }
    };
    let command = control::Depart { force };
    tokio::select! {
        departed = session.ask_on_within(to.clone(), &command, HAND_OVER_TIMEOUT) => departed,
        never = watch => never,
    }
}

/// The node itself fails the leave when its hand-over stalls.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3_600);
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
