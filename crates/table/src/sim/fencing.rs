//! The checker of a claimed key. Lock holders append numbers to its value, so each value shows which writes it includes.
//!
//! Its only exception is [`Rebalancing`]: a claim and a write under different replica sets may miss each other.

use std::collections::{BTreeMap, BTreeSet};

use super::rebalancing::{Origin, Rebalancing};

/// An append, by its number.
pub(super) type AppendId = u32;

/// A claim, an append or a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Operation {
    pub(super) token: u64,
    pub(super) origin: Origin,
}

#[derive(Debug, Default)]
pub(super) struct Fencing {
    /// Every claim that was begun. One that fails may still have written back what it read.
    claims: Vec<Operation>,
    /// The claim with the highest token that succeeded, and the appends that it found.
    latest: Option<(u64, BTreeSet<AppendId>)>,
    acknowledged: BTreeMap<AppendId, Operation>,
    /// Acknowledged appends that the exception allowed to be lost.
    pub(super) lost: u64,
    /// Reads that the exception allowed to be wrong.
    pub(super) stale_reads: u64,
}

impl Fencing {
    pub(super) fn begin_claim(&mut self, claim: Operation) {
        self.claims.push(claim);
    }

    /// A claim must find every append that was acknowledged to its own token or to a lower one.
    pub(super) fn claimed(
        &mut self,
        token: u64,
        found: &BTreeSet<AppendId>,
        rebalancing: &Rebalancing,
    ) -> Result<(), String> {
        let missing =
            self.acknowledged.iter().filter(|(id, append)| append.token <= token && !found.contains(id));
        let missing: Vec<_> = missing.map(|(id, append)| (*id, *append)).collect();
        for (id, append) in missing {
            if !self.may_be_lost(append, token, rebalancing) {
                return Err(format!("token {token} does not find append {id}, which was acknowledged"));
            }
            self.acknowledged.remove(&id);
            self.lost += 1;
        }
        if self.latest.as_ref().is_none_or(|(latest, _)| *latest <= token) {
            self.latest = Some((token, found.clone()));
        }
        Ok(())
    }

    /// An append must be rejected after a claim with a higher token, unless that claim found it.
    pub(super) fn appended(
        &mut self,
        id: AppendId,
        append: Operation,
        rebalancing: &Rebalancing,
    ) -> Result<(), String> {
        match &self.latest {
            Some((latest, found)) if append.token < *latest && !found.contains(&id) => {
                if !self.may_be_lost(append, *latest, rebalancing) {
                    return Err(format!(
                        "append {id} of token {} is acknowledged after the next claim",
                        append.token
                    ));
                }
                self.lost += 1;
            }
            _ => drop(self.acknowledged.insert(id, append)),
        }
        Ok(())
    }

    /// The holder of the highest token must read exactly what its last write stored.
    pub(super) fn read(
        &mut self,
        (read, found): (Operation, &BTreeSet<AppendId>),
        (write, stored): (Operation, &BTreeSet<AppendId>),
        rebalancing: &Rebalancing,
    ) -> Result<(), String> {
        if found == stored || self.claims.iter().any(|claim| claim.token > read.token) {
            return Ok(());
        }
        if !rebalancing.may_miss(read.origin, write.origin) {
            return Err(format!("token {} wrote {stored:?}, and reads {found:?}", read.token));
        }
        self.stale_reads += 1;
        Ok(())
    }

    /// Whether a claim up to `token` may have missed the append, or the append may have missed the fence of such a claim.
    fn may_be_lost(&self, append: Operation, token: u64, rebalancing: &Rebalancing) -> bool {
        self.claims.iter().filter(|claim| (append.token..=token).contains(&claim.token)).any(|claim| {
            let (earlier, later) = match claim.origin.begun_us < append.origin.begun_us {
                true => (claim.origin, append.origin),
                false => (append.origin, claim.origin),
            };
            rebalancing.may_miss(later, earlier)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Operations with higher tokens begin later.
    fn by(token: u64, era: u64, is_rebalancing: bool) -> Operation {
        Operation { token, origin: Origin { begun_us: token, era, is_rebalancing, partition: 0 } }
    }

    fn claim(fencing: &mut Fencing, claim: Operation, found: &[AppendId]) -> Result<(), String> {
        fencing.begin_claim(claim);
        fencing.claimed(claim.token, &found.iter().copied().collect(), &Rebalancing::stormy(1))
    }

    fn after_one_append() -> Fencing {
        let mut fencing = Fencing::default();
        claim(&mut fencing, by(1, 0, false), &[]).unwrap();
        fencing.appended(7, by(1, 0, false), &Rebalancing::stormy(1)).unwrap();
        fencing
    }

    #[test]
    fn a_claim_must_find_an_acknowledged_append() {
        assert_eq!(claim(&mut after_one_append(), by(2, 0, false), &[7]), Ok(()));
        for late in [by(2, 0, true), by(2, 1, false)] {
            assert!(
                claim(&mut after_one_append(), late, &[]).unwrap_err().contains("does not find append 7")
            );
        }
    }

    #[test]
    fn an_append_that_a_claim_misses_during_rebalancing_is_counted_once() {
        let mut fencing = after_one_append();
        claim(&mut fencing, by(2, 1, true), &[]).unwrap();
        claim(&mut fencing, by(3, 1, false), &[]).unwrap();
        assert_eq!(fencing.lost, 1);
    }

    #[test]
    fn an_append_after_the_next_claim_must_be_rejected() {
        let mut fencing = after_one_append();
        claim(&mut fencing, by(2, 0, false), &[7]).unwrap();
        assert!(
            fencing
                .appended(8, by(1, 0, false), &Rebalancing::stormy(1))
                .unwrap_err()
                .contains("after the next claim")
        );
    }

    #[test]
    fn the_latest_holder_must_read_its_own_write() {
        let (mut fencing, none) = (after_one_append(), &BTreeSet::new());
        let write = (by(1, 0, false), &[7].into());
        assert!(
            fencing
                .read((by(1, 0, true), none), write, &Rebalancing::stormy(1))
                .unwrap_err()
                .contains("and reads {}")
        );
        fencing.read((by(1, 1, true), none), write, &Rebalancing::stormy(1)).unwrap();
        assert_eq!(fencing.stale_reads, 1);
    }
}
