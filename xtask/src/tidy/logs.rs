//! Users' text stays text in a log.
//!
//! Subscribers escape a field that is a string. They write a `%` field, an error and the message as they are, so a line break in a key
//! would begin a forged line.

use super::repo::{Breach, Repo};
use super::words::code;

const MACROS: [&str; 8] =
    ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "event!(", "span!(", "#[instrument("];

/// The fields for ids, addresses and numbers, whose types reject control characters.
const VALIDATED: [&str; 9] = ["address", "by", "member", "node", "peer", "remote", "ring", "to", "token"];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for file in repo.sources() {
        let text = file.text.lines().map(code).collect::<Vec<_>>().join("\n");
        for (at, name) in MACROS.iter().flat_map(|name| text.match_indices(name)) {
            if name != "span!(" && text[..at].ends_with('_') {
                continue;
            }
            for argument in
                arguments(&text[at + name.len()..]).into_iter().filter(|argument| is_raw(argument))
            {
                let message = format!(
                    "`{argument}` is logged unescaped: make it a field, as in `key = key.to_string()`"
                );
                breaches.push(file.breach(text[..at].matches('\n').count() + 1, message));
            }
        }
    }
    breaches
}

fn is_raw(argument: &str) -> bool {
    if argument.starts_with('"') && argument.ends_with('"') {
        return argument.contains('{');
    }
    let (name, value) = argument.split_once(" = ").unwrap_or((argument.trim_start_matches('%'), argument));
    let is_displayed = value.starts_with('%') && !VALIDATED.contains(&name);
    is_displayed
        || ["as &dyn", "display(", "format_args!"]
            .iter()
            .any(|raw| value.contains(raw) && !value.ends_with(".to_string()"))
}

/// The arguments of a macro, from the text after its opening parenthesis.
fn arguments(text: &str) -> Vec<&str> {
    let (mut arguments, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    let (mut is_string, mut is_escaped) = (false, false);
    for (at, letter) in text.char_indices() {
        is_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        match letter {
            _ if is_string => {}
            ',' | ')' if depth == 0 => {
                arguments.push(text[start..at].trim());
                start = at + 1;
                if letter == ')' {
                    break;
                }
            }
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    fn caught(event: &str) -> Vec<String> {
        let text = format!("fn f() {{\n{event};\n}}");
        places(&check(&Repo::made_of(&[("crates/a/src/b.rs", &text)])))
    }

    #[test]
    fn strings_and_validated_ids_pass() {
        for event in [
            r#"warn!(key = key.to_string(), %peer, node = %from.id, ?outcome, "5 %, \"or\" (more")"#,
            r#"info!(path = path.display().to_string(), "opened")"#,
            r#"compile_error!("{}")"#,
        ] {
            assert_eq!(caught(event), [""; 0], "{event}");
        }
    }

    #[test]
    fn text_that_subscribers_do_not_escape_is_caught() {
        for event in [
            r#"tracing::warn!(%key, "failed")"#,
            "error!(\n count = f(a, b),\n key = %self.key,\n \"failed\"\n)",
            r#"info!("failed: {error}")"#,
            r#"info!(error = &error as &dyn Error, "failed")"#,
            r#"debug_span!("turn", %key)"#,
        ] {
            assert_eq!(caught(event), ["crates/a/src/b.rs:2"], "{event}");
        }
    }
}
