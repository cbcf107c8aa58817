//! The code that `clusterluck start` shares with programs that run a node as their whole process. It is not a public interface.

mod acceptor;
mod signals;

use std::time::Duration;

use netkernel::input::time::{Mistake, period};

pub use acceptor::Acceptor;
pub use signals::Signals;

/// Reads a timeout or an interval: a [`period`], or a plain number of seconds.
///
/// # Errors
///
/// The text describes the valid format.
pub fn duration(text: &str) -> Result<Duration, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
    match if is_plain { period(&format!("{text}s")) } else { period(text) } {
        Ok(time) if (Duration::from_millis(1)..=TIME_MAX).contains(&time) => Ok(time),
        Err(mistake @ Mistake::AmbiguousUnit) => Err(mistake.to_string()),
        _ => Err(TIME_FORMAT.to_owned()),
    }
}

const TIME_FORMAT: &str = "give a time from 1ms to 365d, such as 500ms, 5s, 1m or 24h";
/// Longer times are mistakes, and could overflow a deadline.
const TIME_MAX: Duration = Duration::from_secs(365 * 86_400);
