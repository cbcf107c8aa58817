//! The rules for mutual exclusion. The simulator can disable each.

/// A rule of the protocol. `cargo xtask sim --locks --without <rule>` looks for a seed that fails without it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rule {
    /// A leader renews a session only after a quorum has confirmed its leadership.
    LeaderConfirms,
    /// A new leader restarts all leases.
    LeasesStartAnew,
    /// An expiry is valid only in the term that decided it.
    EndsInItsTerm,
    /// A holder's lease runs from before its request, not from the answer.
    CountsFromAsking,
    /// The holder shortens the lease by 1 %, and the leader extends it by 1 %.
    Margins,
    /// A release names the token, so that a late one cannot release the next grant.
    ReleaseNamesToken,
    /// A grant for a cancelled request is released at the next renewal.
    StraysAreReleased,
    /// A new request queues behind existing waiters.
    WaitInLine,
    /// The token counter outlives the locks, so a store can fence off every earlier holder by its token.
    TokensFence,
}

/// The rules in force. Only a simulation can disable one.
#[cfg(feature = "sim")]
pub(crate) type Rules = sim::Rules<Rule>;

#[cfg(not(feature = "sim"))]
pub(crate) type Rules = netcore::host::AllRules;

#[cfg(feature = "sim")]
impl Rule {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::LeaderConfirms,
        Self::LeasesStartAnew,
        Self::EndsInItsTerm,
        Self::CountsFromAsking,
        Self::Margins,
        Self::ReleaseNamesToken,
        Self::StraysAreReleased,
        Self::WaitInLine,
        Self::TokensFence,
    ];
}
