//! The scopes around an operation. Its name does not show them, because any name may contain `/` or `[`.

use serde::{Deserialize, Serialize};

/// An operation's full name, divided into its scopes and its own name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Path<'a> {
    /// The outermost is first.
    pub(crate) segments: Vec<Segment<'a>>,
    pub(crate) name: &'a str,
}

/// One scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Segment<'a> {
    Named(&'a str),
    /// `map` is `photos`, or `photos#2` for the second `map` of that name.
    Item {
        map: &'a str,
        index: u64,
    },
}

/// A stored path. The full name has the texts, so a segment is one number: twice its length in bytes, plus one for an item.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Lengths(Vec<usize>);

/// The text that scopes put before a name, such as `albums[2]/cover/`, with its segments.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prefix {
    text: String,
    lengths: Lengths,
}

impl<'a> Path<'a> {
    /// `None` if the name may have scopes, and the journal has not recorded them.
    pub(crate) fn of(mut name: &'a str, lengths: Option<&Lengths>) -> Option<Self> {
        let mut segments = Vec::new();
        if !name.contains('/') {
            return Some(Self { segments, name });
        }
        for length in &lengths?.0 {
            let (text, rest) = name.split_at_checked(length / 2)?;
            name = rest.strip_prefix('/')?;
            segments.push(if length % 2 == 0 {
                Segment::Named(text)
            } else {
                let (map, index) = text.strip_suffix(']')?.rsplit_once('[')?;
                Segment::Item { map, index: index.parse().ok()? }
            });
        }
        Some(Self { segments, name })
    }
}

impl Prefix {
    pub(crate) fn push(&mut self, segment: Segment<'_>) {
        let start = self.text.len();
        match segment {
            Segment::Named(name) => self.text.push_str(name),
            Segment::Item { map, index } => self.text.extend([map, "[", &index.to_string(), "]"]),
        }
        let is_item = matches!(segment, Segment::Item { .. });
        self.lengths.0.push(2 * (self.text.len() - start) + usize::from(is_item));
        self.text.push('/');
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    pub(crate) fn lengths(&self) -> &Lengths {
        &self.lengths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_reads_back_whatever_its_names_contain() {
        let segments =
            vec![Segment::Named("é[1]"), Segment::Item { map: "a/b[2]", index: 17 }, Segment::Named("")];
        let mut prefix = Prefix::default();
        for segment in &segments {
            prefix.push(*segment);
        }
        let name = [prefix.as_str(), "get /x"].concat();
        assert_eq!(name, "é[1]/a/b[2][17]//get /x");
        assert_eq!(Path::of(&name, Some(prefix.lengths())), Some(Path { segments, name: "get /x" }));
    }

    #[test]
    fn a_path_that_is_not_recorded_is_known_only_without_a_slash() {
        assert_eq!(Path::of("pay", None), Some(Path { segments: Vec::new(), name: "pay" }));
        assert_eq!(Path::of("items[1]/pay", None), None);
        assert_eq!(Path::of("a/pay", Some(&Lengths(vec![99]))), None);
    }
}
