//! A run as one page, with a lane for each machine. It needs no script and no other file.

use std::fmt::{self, Write};

use super::{describe, key_of, seconds};
use crate::world::run::Run;
use crate::world::timeline::{Entry, Kind, Status};

pub(super) fn page(report: &str, run: Option<&Run>) -> String {
    let mut page = String::new();
    write_page(&mut page, report, run).expect("writing to a string cannot fail");
    page
}

fn write_page(page: &mut String, report: &str, run: Option<&Run>) -> fmt::Result {
    let (title, details) = report.split_once('\n').unwrap_or((report, ""));
    let title = escape(title);
    write!(page, "<!doctype html><html lang=en><meta charset=utf-8><title>{title}</title>")?;
    write!(page, "<style>{}</style><h1>{title}</h1>", include_str!("page.css"))?;
    if let Some(run) = run {
        let chart = Chart::new(run);
        page.push_str(LEGEND);
        chart.write(page, "The whole run", 0, chart.end_ms)?;
        if let Some(at_ms) = run.failure.as_ref().map(|failure| failure.at_ms) {
            chart.write(
                page,
                "Before the failure",
                at_ms.saturating_sub(CLOSE_UP_MS),
                at_ms + CLOSE_UP_MS / 10,
            )?;
        }
    }
    write!(page, "<pre>{}</pre>", escape(details.trim_start_matches('\n')))?;
    if let Some(run) = run {
        page.push_str("<details><summary>All events, operations and log lines</summary><pre>");
        for entry in &run.timeline.entries {
            writeln!(
                page,
                "{:>9}  {:4}  {}",
                seconds(entry.at_ms),
                run.names[entry.machine],
                escape(&describe(entry))
            )?;
        }
        page.push_str("</pre></details>");
    }
    page.write_str("</html>\n")
}

struct Chart<'a> {
    run: &'a Run,
    end_ms: u64,
    /// The key on which the run failed. Operations on other keys are drawn faintly.
    key: Option<&'a str>,
}

impl<'a> Chart<'a> {
    fn new(run: &'a Run) -> Self {
        let operation = run.failure.as_ref().and_then(|failure| failure.operation);
        let key = operation.and_then(|id| key_of(&run.timeline.entries[id.0]));
        Self { run, end_ms: crate::world::ms(run.summary.simulated).max(1), key }
    }

    fn write(&self, page: &mut String, title: &str, from_ms: u64, to_ms: u64) -> fmt::Result {
        let percent =
            |ms: u64| (ms.clamp(from_ms, to_ms) - from_ms) as f64 * 100.0 / (to_ms - from_ms) as f64;
        write!(page, "<h2>{title}</h2><div class=chart><b></b><div class=axis>")?;
        let step_ms = tick_ms(to_ms - from_ms);
        for at_ms in (from_ms.div_ceil(step_ms)..to_ms.div_ceil(step_ms)).map(|tick| tick * step_ms) {
            write!(page, "<span style=left:{:.2}%>{} s</span>", percent(at_ms), at_ms as f64 / 1e3)?;
        }
        page.push_str("</div>");
        for (machine, name) in self.run.names.iter().enumerate() {
            write!(page, "<b>{name}</b><div class=lane>")?;
            for entry in self.run.timeline.entries.iter().filter(|entry| entry.machine == machine) {
                let lasting = if entry.kind == Kind::Fault { self.end_ms } else { entry.at_ms };
                let until_ms = entry.until_ms.unwrap_or(lasting);
                if entry.at_ms > to_ms || until_ms < from_ms {
                    continue;
                }
                let (left, text) = (percent(entry.at_ms), escape(&describe(entry)));
                let (class, width, at) = (self.class(entry), percent(until_ms) - left, seconds(entry.at_ms));
                let label = if entry.kind == Kind::Fault { &text } else { "" };
                write!(
                    page,
                    "<i class='{class}' style=left:{left:.2}%;width:{width:.2}% title='{at}: {text}'>{label}</i>"
                )?;
            }
            if let Some(failure) = self.run.failure.as_ref().filter(|failure| failure.machine == machine) {
                write!(page, "<i class=failure style=left:{:.2}%></i>", percent(failure.at_ms))?;
            }
            page.push_str("</div>");
        }
        page.write_str("</div>")
    }

    fn class(&self, entry: &Entry) -> String {
        let class = match &entry.kind {
            Kind::Fault => "fault",
            Kind::Event | Kind::Note => "event",
            Kind::Log => "log",
            Kind::Operation { status: Status::Done, .. } => "operation done",
            Kind::Operation { status: Status::Failed, .. } => "operation failed",
            Kind::Operation { status: Status::Pending, .. } => "operation pending",
        };
        let is_other = key_of(entry).zip(self.key).is_some_and(|(own, key)| own != key);
        if is_other { format!("{class} other") } else { class.to_owned() }
    }
}

/// A round step that gives at most twelve ticks.
fn tick_ms(span_ms: u64) -> u64 {
    let steps = (0..16).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    steps.into_iter().find(|step| span_ms / step <= 12).unwrap_or(span_ms)
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\'', "&#39;")
}

const CLOSE_UP_MS: u64 = 3_000;
const LEGEND: &str = "<p class=legend><i class=fault></i>fault <i class=event></i>event or note <i class=log></i>log line \
    <i class=done></i>operation <i class=failed></i>failed <i class=pending></i>no answer <i class='done other'></i>on another key \
    <i class=failure></i>the failure. Point at a mark to read it.</p>";
