//! Restart strategies and policies.

use std::ops::Range;

/// Selects the children that a supervisor restarts when one exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Strategy {
    /// Only that child. For independent children.
    OneForOne,
    /// All children, after stopping the others. For children that depend on each other.
    OneForAll,
    /// That child and those started after it, after stopping those. For children that depend on earlier ones.
    RestForOne,
}

impl Strategy {
    /// The positions of the children to restart after the one at `position` has exited.
    pub(super) fn affected(self, position: usize, children: usize) -> Range<usize> {
        match self {
            Self::OneForOne => position..position + 1,
            Self::OneForAll => 0..children,
            Self::RestForOne => position..children,
        }
    }
}

/// A child's restart policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Restart {
    /// Always.
    #[default]
    Permanent,
    /// Only after a [failure](crate::Exit::is_failure): it panicked, failed or was killed. A child that exits normally is
    /// removed.
    Transient,
    /// Never. The child is removed when it exits.
    Temporary,
}
