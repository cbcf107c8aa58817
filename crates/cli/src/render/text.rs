//! Styles, and the escaping of untrusted text.

use std::borrow::Cow;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use clusterluck::control::NodeInfo;
use clusterluck::netkernel::Address;
use clusterluck::netkernel::input::quote::shortened;
use unicode_width::UnicodeWidthStr;

/// The requested information.
pub(crate) const STRONG: Style = Style::new().bold();
/// Secondary information.
pub(crate) const FAINT: Style = Style::new().dimmed();
/// A healthy state.
pub(crate) const GOOD: Style = AnsiColor::Green.on_default().bold();
/// A fault.
pub(crate) const BAD: Style = AnsiColor::Red.on_default().bold();
/// A warning.
pub(crate) const NOTE: Style = AnsiColor::Yellow.on_default().bold();

/// The style of a member's liveness.
pub(crate) fn liveness_style(liveness: &str) -> Style {
    match liveness {
        "alive" => GOOD,
        "suspect" => NOTE,
        _ => BAD,
    }
}

/// Escapes the characters of foreign text that could control the terminal, or reorder the text around them.
pub(crate) fn printable(text: &str) -> String {
    escaped(text, |letter| letter.is_control() || is_bidi_control(letter)).into_owned()
}

/// Escapes only the characters that reorder text, so the text may have styles and several lines.
///
/// Ids and names cannot contain control characters, and so are often printed as they are. They can contain these.
pub(crate) fn in_order(text: &str) -> Cow<'_, str> {
    escaped(text, is_bidi_control)
}

/// Whether it has the Unicode property `Bidi_Control`.
pub(super) fn is_bidi_control(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escaped(text: &str, is_special: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_special) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_special(letter) {
            out.extend(letter.escape_default());
        } else {
            out.push(letter);
        }
    }
    out.into()
}

/// An error or a warning as one line that is safe to show, and quotes only the ends of a long input.
pub(crate) fn brief(message: &str) -> String {
    // Escapes are longer than their characters, so they come first.
    shortened(&on_one_line(message))
}

/// Several lines as one, safe to show.
pub(crate) fn on_one_line(text: &str) -> String {
    printable(&text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" "))
}

/// A node's address, as `host:port`.
pub(crate) fn place(node: &NodeInfo) -> String {
    match Address::new(&node.host, node.port) {
        Ok(address) => address.to_string(),
        Err(_) => printable(&format!("{}:{}", node.host, node.port)),
    }
}

/// A time to three figures: `480 µs`, `12.3 ms`, `1.25 s`.
pub(crate) fn time(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    if seconds < 1e-3 {
        format!("{:.0} µs", seconds * 1e6)
    } else if seconds < 1.0 {
        format!(
            "{:.*} ms",
            if seconds < 0.01 {
                2
            } else if seconds < 0.1 {
                1
            } else {
                0
            },
            seconds * 1e3
        )
    } else if seconds < 60.0 {
        format!("{seconds:.2} s")
    } else {
        span(duration)
    }
}

/// A long time to two units: `59s`, `4m 10s`, `3h 2m`, `12d 4h`.
pub(crate) fn span(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3_600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m {}s", seconds % 60),
        (0, _, _) => format!("{hours}h {}m", minutes % 60),
        _ => format!("{days}d {}h", hours % 24),
    }
}

/// A whole number with thousands separators: `12,345`.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number and its noun: `1 member`, `5 members`.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// Names as an English list: `ash`, `ash and birch`, `ash, birch and cedar`, `ash, birch, cedar and 57 more`.
pub(crate) fn listed(names: &[&str]) -> String {
    match names {
        [] => "nobody".to_owned(),
        [one] => (*one).to_owned(),
        [most @ .., last] if names.len() <= NAMES_MAX => format!("{} and {last}", most.join(", ")),
        _ => format!("{} and {} more", names[..NAMES_MAX - 1].join(", "), names.len() + 1 - NAMES_MAX),
    }
}

/// Longer lists are not readable.
const NAMES_MAX: usize = 4;

/// The text padded, or cut with an ellipsis, to `width` columns.
pub(crate) fn fitted(text: &str, width: usize) -> String {
    let spare = width.saturating_sub(text.width());
    if text.width() <= width {
        return format!("{text}{}", " ".repeat(spare));
    }
    let mut cut = String::new();
    for letter in text.chars() {
        if cut.width() + letter.to_string().width() + 1 > width {
            break;
        }
        cut.push(letter);
    }
    let spare = width.saturating_sub(cut.width() + 1);
    format!("{cut}…{}", " ".repeat(spare))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_cannot_be_driven_from_afar() {
        assert_eq!(printable("a\u{1b}[2Jb\r"), "a\\u{1b}[2Jb\\r");
        assert_eq!(on_one_line("a\n  b\n\n c"), "a b c");
    }

    #[test]
    fn figures_are_short() {
        assert_eq!(time(Duration::from_micros(480)), "480 µs");
        assert_eq!(time(Duration::from_micros(12_345)), "12.3 ms");
        assert_eq!(time(Duration::from_millis(1_250)), "1.25 s");
        assert_eq!(span(Duration::from_secs(250)), "4m 10s");
        assert_eq!(span(Duration::from_secs(90_000)), "1d 1h");
        assert_eq!(
            [count(0), count(999), count(1_000), count(1_234_567)],
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(listed(&["a", "b", "c", "d"]), "a, b, c and d");
        assert_eq!(listed(&["a", "b", "c", "d", "e"]), "a, b, c and 2 more");
        assert_eq!([counted(1, "member"), counted(5, "member")], ["1 member", "5 members"]);
    }

    #[test]
    fn foreign_text_neither_controls_the_terminal_nor_reorders_its_line() {
        assert_eq!(printable("é\u{1b}[2J\u{202e}"), r"é\u{1b}[2J\u{202e}");
    }

    #[test]
    fn long_names_are_cut_by_columns() {
        assert_eq!(fitted("abc", 5), "abc  ");
        assert_eq!(fitted("abcdef", 5), "abcd…");
        assert_eq!(fitted("日本語", 5).width(), 5);
    }
}
