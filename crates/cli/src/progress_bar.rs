//! A progress bar that is redrawn in place, on a terminal only.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use tokio::time::Instant;

use crate::output::Format;

/// Dropping it erases its line.
pub(crate) struct ProgressBar {
    /// When the line is next drawn. `None` without a terminal.
    due: Option<Instant>,
}

impl ProgressBar {
    pub(crate) fn new(format: Format) -> Self {
        let is_watched = format == Format::Text && std::io::stderr().is_terminal();
        Self { due: is_watched.then(Instant::now) }
    }

    /// Clears the line for a message. A bar returns with its next step.
    pub(crate) fn erase() {
        if std::io::stderr().is_terminal() {
            overwrite("");
        }
    }

    /// `text` follows the bar.
    pub(crate) fn show(&mut self, done: u64, all: u64, text: impl FnOnce() -> String) {
        let now = Instant::now();
        if self.due.is_some_and(|due| due <= now) {
            self.due = Some(now + PAUSE);
            overwrite(&line(done, all, &text()));
        }
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        if self.due.is_some() {
            overwrite("");
        }
    }
}

fn line(done: u64, all: u64, text: &str) -> String {
    let part_of = |whole: usize| {
        (u128::from(done.min(all)) * whole as u128 / u128::from(all.max(1))).try_into().unwrap_or(whole)
    };
    let full = part_of(COLUMNS);
    format!("{}{} {:3} %  {text}", "█".repeat(full), "░".repeat(COLUMNS - full), part_of(100))
}

/// Errors are ignored.
fn overwrite(line: &str) {
    let mut terminal = std::io::stderr().lock();
    let _unseen = write!(terminal, "\r\x1b[K{line}").and_then(|()| terminal.flush());
}

const COLUMNS: usize = 30;
const PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_says_how_far_it_is() {
        assert_eq!(line(1, 4, "1 of 4"), format!("{}{}  25 %  1 of 4", "█".repeat(7), "░".repeat(23)));
        assert_eq!(line(u64::MAX, 4, ""), format!("{} 100 %  ", "█".repeat(30)));
    }
}
