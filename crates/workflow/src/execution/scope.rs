//! The ambient scope: what an operation inherits from the part of the function that polls it.

use std::borrow::Cow;

use crate::format::mark::Uses;
use crate::format::path::Prefix;
use crate::replay::Begin;

#[derive(Clone, Default)]
pub(crate) struct Scope {
    pub(crate) prefix: Prefix,
    pub(crate) is_uncancellable: bool,
    /// A saga whose body succeeds ignores a cancellation. It differs from `is_uncancellable` only in a journal whose names do not nest.
    pub(crate) shields_sagas: bool,
    /// In an undo action, the operations that it reverses.
    pub(crate) undoes: Option<Vec<Uses>>,
    /// The block of that action, if it is paired with operations.
    pub(crate) paired_action: Option<u64>,
    /// The numbers of the bodies, pairs and undo actions around it.
    pub(crate) sagas: Vec<u64>,
}

impl Scope {
    pub(crate) fn apply(&self, begin: &mut Begin) {
        // A signal's name is the sender's.
        if !begin.sort.awaits_signal() {
            begin.name.insert_str(0, self.prefix.as_str());
            begin.path.clone_from(self.prefix.lengths());
        }
        begin.is_cancellable &= !self.is_uncancellable;
        begin.sagas.clone_from(&self.sagas);
        begin.undoes.clone_from(&self.undoes);
        begin.identity.action = self.paired_action;
    }

    pub(crate) fn is_undoing(&self) -> bool {
        self.undoes.is_some()
    }

    pub(crate) fn is_in_saga(&self) -> bool {
        !self.sagas.is_empty()
    }
}

/// An operation's name in metrics, without the numbers of its scopes: `photos[3]/resize` is `photos/resize`.
pub(crate) fn metric_name(name: &str) -> Cow<'_, str> {
    let Some((scopes, own)) = name.rsplit_once('/') else { return Cow::Borrowed(name) };
    let scopes = scopes.split('/').map(without_numbers).filter(|scope| !scope.is_empty());
    Cow::Owned(scopes.flat_map(|scope| [scope, "/"]).chain([own]).collect::<String>())
}

/// Removes the numbers at its end. Digits after a letter are part of a word, as in `h264`.
fn without_numbers(mut scope: &str) -> &str {
    loop {
        let numbered = scope.strip_suffix(']').unwrap_or(scope);
        let stem = numbered.trim_end_matches(|letter: char| letter.is_ascii_digit());
        if stem.len() == numbered.len() || stem.ends_with(char::is_alphabetic) {
            return scope;
        }
        scope = stem.trim_end_matches(['[', '#', '-', '_', ':', '.', ' ']);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scopes_lose_their_numbers_in_metrics() {
        assert_eq!(metric_name("albums#2[17]/photos[0]/resize"), "albums/photos/resize");
        assert_eq!(metric_name("round-3/17/h264[1]/pass 2"), "round/h264/pass 2");
        assert_eq!(metric_name("pass 2"), "pass 2");
    }
}
