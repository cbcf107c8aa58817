//! The text of usage errors, and the program's name in advice.

use std::env;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// The command that runs this program again. A user who runs it through cargo has no installed binary.
pub(crate) fn program() -> String {
    let called = env::args_os().next().and_then(|called| called.into_string().ok());
    let quoted = called.as_deref().and_then(|called| shlex::try_quote(called).ok());
    quoted.map_or_else(|| "clusterluck".to_owned(), Into::into)
}

/// The error, with the closest match or the command that `lists` the choices.
pub(crate) fn in_one_line(error: &clap::Error, lists: &str) -> String {
    let text = error.to_string();
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        // clap's message is the whole help.
        let usage = text.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap_or_default();
        return format!("a subcommand is missing in `{usage}`: --help lists them");
    }
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    let wrong = paragraph.trim_start_matches("error: ").split_whitespace().collect::<Vec<_>>().join(" ");
    let nearest = [ContextKind::SuggestedSubcommand, ContextKind::SuggestedArg, ContextKind::SuggestedValue]
        .into_iter()
        .find_map(|kind| match error.get(kind)? {
            ContextValue::String(nearest) => Some(nearest.clone()),
            // The last suggestion is the closest.
            ContextValue::Strings(nearest) => nearest.last().cloned(),
            _ => None,
        });
    match nearest {
        Some(nearest) => format!("{wrong}: did you mean `{nearest}`?"),
        None if error.kind() == ErrorKind::InvalidSubcommand => {
            format!("{wrong}: `{lists}` lists the commands")
        }
        None => wrong,
    }
}
