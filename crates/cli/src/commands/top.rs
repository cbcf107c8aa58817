//! `top`: the rates, latency, mailboxes and hottest keys of all members, live.

mod frame;

use std::io::{self, IsTerminal};
use std::num::NonZeroU64;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clusterluck::control::process::Signals;
use clusterluck::control::{self, Inspection};
use tokio::time::MissedTickBehavior;

use self::frame::{Size, frame};
use crate::activity::{self, Rates, RatesDocument, Round};
use crate::args::{Options, duration};
use crate::client::Session;
use crate::clock::time_of_day;
use crate::output::{self, Format, WRITE_FAILED, print_as, print_raw, print_text};
use crate::render::json::{document, success};
use crate::render::text::on_one_line;
use crate::values::Trimmed;

#[derive(Debug, Args)]
pub(crate) struct Top {
    /// The time between two updates
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = Trimmed(duration))]
    interval: Duration,
    /// Stop after this number of updates [default: run until interrupted]
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<NonZeroU64>,
}

document! {
    struct Document {
        #[serde(flatten)]
        rates: RatesDocument,
        /// RFC 3339.
        #[cfg_attr(test, schemars(extend("format" = "date-time")))]
        at: String,
    }
}

impl Top {
    pub(crate) fn is_endless(&self) -> bool {
        self.count.is_none()
    }

    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let mut interrupts = Signals::interrupts()?;
        tokio::select! {
            () = interrupts.next() => Ok(()),
            () = output::unread() => Ok(()),
            shown = self.show(options, format) => shown,
        }
    }

    async fn show(&self, options: &Options, format: Format) -> Result<()> {
        let mut entry = Entry::open(options.clone(), format).await?;
        let mut before = entry.round(options).await;
        let screen =
            Screen { redraws: format == Format::Text && self.is_endless() && io::stdout().is_terminal() };
        // The first update comes early, so that the screen does not stay empty.
        let first =
            tokio::time::Instant::now() + if screen.redraws { self.interval / 4 } else { self.interval };
        let mut ticks = tokio::time::interval_at(first, self.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for _ in 0..self.count.map_or(u64::MAX, NonZeroU64::get) {
            ticks.tick().await;
            let lost = entry.refresh(options, format).await.err();
            let now = match lost {
                None => entry.round(options).await,
                Some(_) => before.keys().map(|id| (id.clone(), Err(activity::State::Silent))).collect(),
            };
            let (rates, at) = (Rates::between(&before, &now), time_of_day(Duration::ZERO));
            before = now;
            if format == Format::Json {
                print_as(format, &success(Document { rates: RatesDocument::new(&rates), at }).to_string())
                    .context(WRITE_FAILED)?;
                continue;
            }
            let status = match lost {
                None => format!("via {}", on_one_line(entry.session.node_id())),
                Some(error) => on_one_line(&format!("no member answers: {error}")),
            };
            screen.draw(&rates, &format!("{} UTC, {status}", at.get(11..19).unwrap_or_default()))?;
        }
        entry.session.close().await;
        Ok(())
    }
}

/// The member that lists the others, and forwards the queries to them.
struct Entry {
    session: Session,
    ring: Inspection,
}

impl Entry {
    async fn open(options: Options, format: Format) -> Result<Self> {
        let session = Session::open(&options, format).await?;
        Ok(Self { ring: session.ask(&control::Inspect { points: false }).await?, session })
    }

    /// Lists the members again. If this member does not answer, the first other one of the same ring that does takes its place.
    async fn refresh(&mut self, options: &Options, format: Format) -> Result<()> {
        let error = match self.session.ask(&control::Inspect { points: false }).await {
            Ok(ring) if ring.ring == self.ring.ring || self.ring.ring.is_none() => {
                self.ring = ring;
                return Ok(());
            }
            Ok(_) => anyhow::anyhow!("`{}` has left the ring", self.session.node_id()),
            Err(error) => error,
        };
        let members = self.ring.members.iter().filter_map(|member| options.of(&member.node).ok());
        let mut candidates = tokio::task::JoinSet::new();
        for options in members.take(CANDIDATES_MAX).chain([options.clone()]) {
            candidates.spawn(Self::open(options, format));
        }
        while let Some(opened) = candidates.join_next().await {
            if let Some(entry) = opened?.ok().filter(|entry| entry.ring.ring == self.ring.ring) {
                *self = entry;
                return Ok(());
            }
        }
        Err(error)
    }

    async fn round(&self, options: &Options) -> Round {
        let members = self.ring.members.iter().map(|member| (&member.node, member.connected));
        activity::round(options, &self.session, members).await
    }
}

/// Standard output. It sets no mode of the terminal, so even a kill leaves the terminal intact, showing the last update.
struct Screen {
    redraws: bool,
}

impl Screen {
    fn draw(&self, rates: &Rates, status: &str) -> Result<()> {
        let size = terminal_size::terminal_size_of(io::stdout());
        let columns = size.map_or(usize::MAX, |(columns, _)| columns.0.into());
        // The last line stays free for the cursor.
        let lines = size
            .filter(|_| self.redraws)
            .map_or(usize::MAX, |(_, lines)| usize::from(lines.0).saturating_sub(1));
        let text = frame(rates, status, Size { columns, lines });
        if !self.redraws {
            return print_text(&format!("{text}\n")).context(WRITE_FAILED);
        }
        let text = match anstream::AutoStream::choice(&io::stdout()) {
            anstream::ColorChoice::Never => anstream::adapter::strip_str(&text).to_string(),
            _ => text,
        };
        // Each line is erased just before it is written, which does not flicker as clearing the screen does.
        let lines: String = text.lines().flat_map(|line| [ERASE_LINE, line, "\n"]).collect();
        print_raw([HOME, &lines, ERASE_BELOW].concat().as_bytes())
    }
}

const HOME: &str = "\x1b[H";
const ERASE_LINE: &str = "\x1b[2K";
const ERASE_BELOW: &str = "\x1b[J";
/// Each candidate costs a session. This many members are rarely all down.
const CANDIDATES_MAX: usize = 16;
