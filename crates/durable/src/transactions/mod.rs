//! Transactions: the turns of several keys, which commit together or not at all.
//!
//! ```text
//!   caller ──▶ home: the shard of the last key        the other keys' shards
//!              1. run each key, in order ───────────▶ the turn runs, and its key stays locked
//!              2. prepare, all at once ─────────────▶ the turn's record commits as one row
//!              3. run the last key
//!   reply ◀─── 4. commit its own keys' turns, the decision and the receipt
//!              5. finish ───────────────────────────▶ the record takes effect, and the key is free
//! ```
//!
//! All keys are known beforehand and are locked in one order, so there is no deadlock, and no abort for a conflict. Keys in the home
//! need no second and fifth step. `turns::part` runs a turn, `books::locks` keeps it, `locks` prepares and finishes it, and `home` and `attempt` drive the five steps.

mod attempt;
pub(crate) mod home;
pub(crate) mod locks;
#[cfg(test)]
mod tests;
