//! `durable delete`.

use anyhow::{Context, Result};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use clusterluck::control::{DeleteKeys, DeletePrefix, InspectKey, KeyPage, ListDurableKeys, PAGE_ITEMS_MAX};

use super::ask;
use super::documents::Deleted;
use crate::client::Session;
use crate::confirmation::Confirmation;
use crate::output::Answer;
use crate::progress_bar::ProgressBar;
use crate::render::text::{count, counted};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keys").required(true).args(["name", "prefix"]))]
pub(super) struct Delete {
    /// The kind of servers
    kind: String,
    /// The key
    #[arg(id = "name", value_name = "KEY")]
    key: Option<String>,
    /// All keys that begin with this
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Delete {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let (kind, dry_run) = (self.kind.clone(), self.confirmation.dry_run);
        // The node rejects some kinds, and that should come before any question.
        ask(session, DeleteKeys { kind: kind.clone(), keys: Vec::new() }).await?;
        let deleted = match self.key.clone() {
            Some(key) if dry_run => ask(session, InspectKey { kind, key }).await?.state_type.is_some().into(),
            Some(key) => ask(session, DeleteKeys { kind, keys: vec![key] }).await?,
            None => self.delete_prefix(session).await?,
        };
        let verb = if dry_run { "would delete" } else { "deleted" };
        Ok(Answer::new(Deleted { deleted, dry_run }, format!("{verb} {}", counted(deleted, "key"))))
    }

    async fn delete_prefix(&self, session: &Session) -> Result<u64> {
        let all = self.count(session).await?;
        // With `--yes` it also waits for a message that would begin the first key.
        if (all == 0 && !self.confirmation.is_given()) || self.confirmation.dry_run {
            return Ok(all);
        }
        self.confirmation.obtain(&format!(
            "this deletes {} of `{}` with all their data",
            counted(all, "key"),
            self.kind
        ))?;
        let (mut deleted, mut after, mut bar) = (0, None, ProgressBar::new(session.format));
        loop {
            bar.show(deleted, all, || format!("{} of {}", count(deleted), counted(all, "key")));
            let page = async {
                let KeyPage { keys, next, .. } = self.page(session, after, KEYS_AT_ONCE).await?;
                anyhow::Ok((ask(session, DeleteKeys { kind: self.kind.clone(), keys }).await?, next))
            };
            let stopped = || {
                format!("stopped after at least {}; repeat the command for the rest", counted(deleted, "key"))
            };
            let (more, next) = page.await.with_context(stopped)?;
            (deleted, after) = (deleted + more, next);
            if after.is_none() {
                let leftovers = self.delete_leftovers(session).await;
                return Ok(deleted
                    + leftovers.with_context(|| format!("deleted at least {}", counted(deleted, "key")))?);
            }
        }
    }

    /// Messages may have begun some keys again.
    async fn delete_leftovers(&self, session: &Session) -> Result<u64> {
        let prefix = self.prefix.clone().expect("the arguments have a key or a prefix");
        ask(session, DeletePrefix { kind: self.kind.clone(), prefix }).await
    }

    async fn count(&self, session: &Session) -> Result<u64> {
        let (mut count, mut after) = (0, None);
        loop {
            let page = self.page(session, after, PAGE_ITEMS_MAX).await?;
            (count, after) = (count + page.keys.len() as u64, page.next);
            if after.is_none() {
                return Ok(count);
            }
        }
    }

    async fn page(&self, session: &Session, after: Option<String>, limit: u32) -> Result<KeyPage> {
        let prefix = self.prefix.clone().expect("the arguments have a key or a prefix");
        ask(session, ListDurableKeys { kind: self.kind.clone(), prefix, after, limit }).await
    }
}

const KEYS_AT_ONCE: u32 = 256;
