//! The switch that disables one rule of a protocol.

use std::any::Any;
use std::cell::RefCell;

/// The rules of a protocol that are in force: all of them, or all but one.
///
/// A protocol core asks [`keep`](Self::keep) wherever it applies a rule. A test then disables the rule and expects the
/// checker to fail. That proves both that the rule is needed and that the checker can detect its absence.
///
/// ```
/// #[derive(Clone, Copy, PartialEq)]
/// enum Rule {
///     SyncBeforeReply,
///     CheckToken,
/// }
///
/// let rules = sim::Rules::without(Rule::CheckToken);
/// assert!(rules.keep(Rule::SyncBeforeReply) && !rules.keep(Rule::CheckToken));
/// assert!(sim::Rules::default().keep(Rule::CheckToken));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules<R> {
    disabled: Option<R>,
}

impl<R: Copy + PartialEq> Rules<R> {
    /// All rules but this one. `None` disables nothing.
    pub fn without(rule: impl Into<Option<R>>) -> Self {
        Self { disabled: rule.into() }
    }

    /// Whether the rule is in force.
    pub fn keep(self, rule: R) -> bool {
        self.disabled != Some(rule)
    }
}

/// All rules, unless one was [disabled on this thread](disable_rule).
impl<R: Copy + 'static> Default for Rules<R> {
    fn default() -> Self {
        Self { disabled: DISABLED.with_borrow(|rule| rule.as_ref()?.downcast_ref().copied()) }
    }
}

/// Disables a rule in every core that this thread creates from now on. Each run of a world has a thread of its own, so its test
/// can break whole nodes with this.
pub fn disable_rule(rule: impl Any) {
    DISABLED.set(Some(Box::new(rule)));
}

thread_local! {
    static DISABLED: RefCell<Option<Box<dyn Any>>> = const { RefCell::new(None) };
}
