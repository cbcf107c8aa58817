//! The result of a check of the data.

use std::fmt;

use keyed::Key;

use crate::verdict::shown_name;

/// What a new build would make of the stored values. It is displayed as a report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "the check has changed nothing, so look at its result"]
pub struct DataCheck {
    /// The keys of the build's kinds and registers.
    pub keys: u64,
    /// Their states, rows, reminders and waiting messages.
    pub values: u64,
    /// The values that it cannot read.
    pub unreadable: u64,
    /// The values with a field that their type lacks. That field stays stored.
    pub losing: u64,
    /// Those among them where that may be a rename which the start cannot see, as in a flattened or tagged part.
    pub renamed: u64,
    /// The values with a list that would lose elements at their next write, as in a set.
    pub shortened: u64,
    /// The rows whose type is unknown, because a struct around their collection does not derive `Wire`.
    pub unchecked: u64,
    /// A few values of each sort, with their keys and reasons.
    pub examples: Vec<String>,
    /// The changes that a node would refuse at its start.
    pub refusals: Vec<String>,
}

/// What a type makes of one value.
pub(super) enum Finding {
    Read(Vec<Loss>),
    /// The path of a list that would lose elements.
    Shortened(String),
    Unreadable(String),
    Unchecked(String),
}

/// A stored field that a type lacks.
pub(super) struct Loss {
    pub(super) field: String,
    pub(super) may_be_renamed: bool,
}

impl DataCheck {
    /// Whether the build would start, and read every value whole. A field that is only removed does not count.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.refusals.is_empty() && [self.unreadable, self.renamed, self.shortened, self.unchecked] == [0; 4]
    }

    /// `what` is empty for a state.
    pub(super) fn add(&mut self, key: &Key, what: &str, finding: Finding) {
        self.values += 1;
        let (count, reason) = match finding {
            Finding::Unreadable(reason) => (increased(&mut self.unreadable), reason),
            Finding::Unchecked(reason) => (increased(&mut self.unchecked), reason),
            Finding::Shortened(path) => {
                let list = if path.is_empty() { "it".to_owned() } else { format!("`{path}`") };
                let advice = "keep its type, or convert it in a new version";
                (
                    increased(&mut self.shortened),
                    format!("{list} would lose elements, such as duplicates: {advice}"),
                )
            }
            Finding::Read(losses) => match losses.iter().max_by_key(|loss| loss.may_be_renamed) {
                None => return,
                Some(Loss { field, may_be_renamed: true }) => {
                    self.losing += 1;
                    let advice =
                        "may have been renamed: give the new field that alias, or declare it as retired";
                    (increased(&mut self.renamed), format!("`{field}` would not be read, and {advice}"))
                }
                Some(Loss { field, .. }) => {
                    (increased(&mut self.losing) - self.renamed, format!("`{field}` would no longer be read"))
                }
            },
        };
        if count <= EXAMPLES_MAX {
            self.examples.push(format!("`{}`{what}: {reason}", shown_name(key.as_str()).escape_debug()));
        }
    }
}

fn increased(count: &mut u64) -> u64 {
    *count += 1;
    *count
}

impl fmt::Display for DataCheck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { values, unreadable, losing, shortened, unchecked, .. } = self;
        write!(
            formatter,
            "{unreadable} of {values} stored values would be unreadable, and {losing} would lose a field"
        )?;
        if *shortened > 0 {
            write!(formatter, "; {shortened} would lose elements")?;
        }
        if *unchecked > 0 {
            write!(formatter, "; {unchecked} were not checked")?;
        }
        for example in &self.examples {
            write!(formatter, "\n{example}")?;
        }
        if !self.refusals.is_empty() {
            write!(formatter, "\na node would refuse to start:\n{}", self.refusals.join("\n"))?;
        }
        Ok(())
    }
}

const EXAMPLES_MAX: u64 = 5;
