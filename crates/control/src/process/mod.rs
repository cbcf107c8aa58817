//! The code that `clusterluck start` shares with programs that run a node as their whole process. It is not a public interface.

mod acceptor;
mod signals;

use std::time::Duration;

pub use acceptor::Acceptor;
pub use signals::Signals;

/// Reads `500ms`, `5s`, `1m`, `24h`, `7d` or a plain number of seconds.
///
/// # Errors
///
/// The text describes the valid format.
pub fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().map_err(|_| TIME_FORMAT.to_owned())?;
    let millis = match unit {
        "ms" => 1,
        "" | "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(TIME_FORMAT.to_owned()),
    };
    match number.checked_mul(millis).map(Duration::from_millis) {
        Some(time) if !time.is_zero() && time <= TIME_MAX => Ok(time),
        _ => Err(TIME_FORMAT.to_owned()),
    }
}

const TIME_FORMAT: &str = "give a time from 1ms to 365d, such as 500ms, 5s, 1m or 24h";
/// Longer times are mistakes, and could overflow a deadline.
const TIME_MAX: Duration = Duration::from_secs(365 * 86_400);
