//! The commands of a script, one on each line.

use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use clusterluck::netkernel::Address;

use crate::args::duration;

/// A command of the script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Directive {
    /// Closes all connections between the two sides, and blocks new ones.
    Cut(Vec<String>, Vec<String>),
    /// Silently holds back the traffic from the first side to the second.
    Stall(Vec<String>, Vec<String>),
    /// Delays the traffic between the two sides.
    Slow(Vec<String>, Vec<String>, Line),
    /// Sets a node's listen address.
    Place(String, Address),
    /// Removes all faults.
    Heal,
    /// Waits for this time, or without one until an interrupt.
    Wait(Option<Duration>),
    /// Waits until all nodes reach each other and place keys identically.
    UntilConverged,
}

/// The delay and rate of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) delay: Duration,
    /// The maximum variation of the delay.
    pub(crate) jitter: Duration,
    pub(crate) bytes_a_second: Option<u64>,
}

impl Line {
    /// The delay of data that is sent now. `random` may be any number.
    pub(crate) fn delayed(&self, random: u32) -> Duration {
        let spread = (2 * self.jitter).mul_f64(f64::from(random) / f64::from(u32::MAX));
        (self.delay + spread).saturating_sub(self.jitter)
    }
}

/// Parses a line, or returns `None` for an empty line or a comment. `nodes` are the valid node ids.
pub(super) fn read(line: &str, nodes: &[&str]) -> Result<Option<Directive>> {
    let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
    let Some((&verb, rest)) = words.split_first() else { return Ok(None) };
    let directive = match (verb, rest) {
        ("cut", sides) => {
            let (one, other, rest) = sides_of(sides, "|", nodes)?;
            ensure!(rest.is_empty(), "`{}` is not valid in `{line}`: {DIRECTIVES}", rest.join(" "));
            Directive::Cut(one, other)
        }
        ("stall", sides) => {
            let (from, to, rest) = sides_of(sides, ">", nodes)?;
            ensure!(rest.is_empty(), "`{}` is not valid in `{line}`: {DIRECTIVES}", rest.join(" "));
            Directive::Stall(from, to)
        }
        ("slow", sides) => {
            let (one, other, speed) = sides_of(sides, "=", nodes)?;
            Directive::Slow(one, other, speed_of(&speed)?)
        }
        (place, []) if place.contains('=') => {
            let (id, address) = place.rsplit_once('=').unwrap_or_default();
            ensure!(nodes.contains(&id), "no node `{id}` is behind this proxy: {}", nodes.join(", "));
            Directive::Place(id.to_owned(), address.parse().map_err(|error| anyhow!("`{address}`: {error}"))?)
        }
        ("heal", []) => Directive::Heal,
        ("wait", []) => Directive::Wait(None),
        ("wait", [time]) => {
            Directive::Wait(Some(duration(time).map_err(|wanted| anyhow!("`{time}`: {wanted}"))?))
        }
        ("until", ["converged"]) => Directive::UntilConverged,
        _ => bail!("`{line}` is not a command: {DIRECTIVES}"),
    };
    Ok(Some(directive))
}

/// Parses all lines or none, and returns each command with its line.
pub(super) fn read_all<'a>(lines: &'a str, nodes: &[&str]) -> Result<Vec<(&'a str, Directive)>> {
    let mut orders = Vec::new();
    for (at, line) in lines.lines().enumerate() {
        let is_text = !line.contains(['\0', char::REPLACEMENT_CHARACTER]);
        let directive = if is_text { read(line, nodes) } else { Err(anyhow!(crate::encoding::NOT_TEXT)) };
        let directive = directive.map_err(|error| match lines.lines().count() {
            1 => error,
            lines => error.context(format!("none of these {lines} lines was executed: line {}", at + 1)),
        })?;
        orders.extend(directive.map(|directive| (line.trim(), directive)));
    }
    Ok(orders)
}

type Sides<'a> = (Vec<String>, Vec<String>, Vec<&'a str>);

/// The nodes before and after a sign, and the remaining words. Those begin with a digit, or with `+-` and a digit.
fn sides_of<'a>(words: &[&'a str], sign: &str, nodes: &[&str]) -> Result<Sides<'a>> {
    let at = words.iter().position(|word| *word == sign);
    let (one, rest) =
        words.split_at(at.ok_or_else(|| anyhow!("a `{sign}` is missing between the nodes: {DIRECTIVES}"))?);
    let rest = &rest[1..];
    let is_speed = |word: &&str| {
        let word = word.strip_prefix("+-").unwrap_or(word);
        !nodes.contains(&word) && word.starts_with(|letter: char| letter.is_ascii_digit())
    };
    let (other, rest) = rest.split_at(rest.iter().position(is_speed).unwrap_or(rest.len()));
    ensure!(!one.is_empty() && !other.is_empty(), "name nodes on both sides of `{sign}`: {DIRECTIVES}");
    for (at, id) in one.iter().chain(other).enumerate() {
        ensure!(nodes.contains(id), "no node `{id}` is behind this proxy: {}", nodes.join(", "));
        ensure!(at >= one.len() || !other.contains(id), "`{id}` is on both sides");
    }
    let owned = |side: &[&str]| side.iter().map(ToString::to_string).collect();
    Ok((owned(one), owned(other), rest.to_vec()))
}

/// A delay, which may vary, a rate, or both.
fn speed_of(words: &[&str]) -> Result<Line> {
    let mut line = Line::default();
    for word in words {
        let time = |text| duration(text).map_err(|wanted| anyhow!("`{word}`: {wanted}"));
        match (word.strip_suffix("B/s"), word.strip_prefix("+-")) {
            (Some(rate), _) => {
                line.bytes_a_second = Some(rate_of(rate).ok_or_else(|| anyhow!("`{word}`: {RATE}"))?);
            }
            (None, Some(jitter)) => line.jitter = time(jitter)?,
            (None, None) => line.delay = time(word)?,
        }
    }
    ensure!(
        line.jitter <= line.delay,
        "a delay cannot vary by more than itself: `slow ash = birch 50ms +-10ms`"
    );
    ensure!(line != Line::default(), "give a delay or a rate: `slow ash = birch 50ms`, or `1MB/s`, or both");
    Ok(line)
}

fn rate_of(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(['k', 'M']);
    let unit = match &text[digits.len()..] {
        "" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(unit).filter(|rate| *rate > 0)
}

const DIRECTIVES: &str = "`cut a b | c`, `stall a > b`, `slow a = b 50ms +-10ms 1MB/s`, `heal`, `wait 10s`, `until converged`, \
                      `a=host:port`";
const RATE: &str = "give a rate such as 500B/s, 64kB/s or 1MB/s";

#[cfg(test)]
mod tests {
    use super::*;

    fn directive(line: &str) -> Result<Option<Directive>, String> {
        read(line, &["ash", "birch", "7"]).map_err(|error| error.to_string())
    }

    #[test]
    fn orders_are_read() {
        let (ash, birch) = (vec!["ash".to_owned()], vec!["birch".to_owned()]);
        let slow = |delay, jitter, rate| Line {
            delay: Duration::from_millis(delay),
            jitter: Duration::from_millis(jitter),
            bytes_a_second: rate,
        };
        for (line, wanted) in [
            ("", None),
            ("  # ash is cut off", None),
            (
                "cut ash | birch 7 # both",
                Some(Directive::Cut(ash.clone(), vec!["birch".to_owned(), "7".to_owned()])),
            ),
            ("stall ash > birch", Some(Directive::Stall(ash.clone(), birch.clone()))),
            (
                "slow ash = birch 50ms +-10ms 1MB/s",
                Some(Directive::Slow(ash.clone(), birch.clone(), slow(50, 10, Some(1_000_000)))),
            ),
            ("slow ash = birch 64kB/s", Some(Directive::Slow(ash, birch, slow(0, 0, Some(64_000))))),
            (
                "ash=[::1]:7",
                Some(Directive::Place("ash".to_owned(), Address::new("::1", 7).expect("it is an address"))),
            ),
            ("heal", Some(Directive::Heal)),
            ("wait 500ms", Some(Directive::Wait(Some(Duration::from_millis(500))))),
            ("wait", Some(Directive::Wait(None))),
            ("until converged", Some(Directive::UntilConverged)),
        ] {
            assert_eq!(directive(line), Ok(wanted), "{line}");
        }
    }

    #[test]
    fn a_delay_varies_as_far_as_it_was_said() {
        let millis = Duration::from_millis;
        let line = Line { delay: millis(50), jitter: millis(10), bytes_a_second: None };
        assert_eq!([0, u32::MAX].map(|random| line.delayed(random)), [millis(40), millis(60)]);
        assert_eq!(Line::default().delayed(u32::MAX), Duration::ZERO);
    }

    #[test]
    fn a_line_that_means_nothing_says_what_would() {
        for (line, said) in [
            ("cut", "a `|` is missing"),
            ("cut ash > birch", "a `|` is missing"),
            ("cut ash |", "name nodes on both sides"),
            ("cut ash | elm", "no node `elm` is behind this proxy: ash, birch, 7"),
            ("cut ash | ash", "`ash` is on both sides"),
            ("cut ash | birch 5s", "`5s` is not valid"),
            ("slow ash = birch", "give a delay or a rate"),
            ("slow ash = birch 5x", "give a time"),
            ("slow ash = birch 5ms +-5", "vary by more than itself"),
            ("slow ash = birch 5ms +-x", "give a time"),
            ("slow ash = birch 0B/s", "give a rate"),
            ("slow ash = birch 5kkB/s", "give a rate"),
            ("elm=127.0.0.1:7", "no node `elm`"),
            ("ash=here", "`here`: "),
            ("heal ash", "is not a command"),
            ("wait long", "give a time"),
            ("until later", "is not a command"),
            ("CUT ash | birch", "is not a command"),
        ] {
            let error = directive(line).expect_err(line);
            assert!(error.contains(said), "{line}: {error}");
        }
    }
}
