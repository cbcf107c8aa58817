//! Each violation is detected, and each exception is as narrow as the guide says.

use super::*;

/// The history of one key. Each write takes 5 µs, and the next request begins 5 µs later.
#[derive(Default)]
struct History {
    oracle: Oracle,
    /// The circumstances of the next request.
    origin: Origin,
}

fn key() -> Key {
    Key::field("row", "field").unwrap()
}

impl History {
    fn write(&mut self, value: Option<ValueId>) -> &mut Write {
        let (origin, ended_us) = (self.origin, Some(self.origin.begun_us + 5));
        self.origin.begun_us += 10;
        let (replaces, outcome) = (Replaces::Quorum, Outcome::Acknowledged);
        self.oracle.writes.push(Write {
            key: key(),
            value,
            replaces,
            origin,
            ended_us,
            expires_us: None,
            outcome,
        });
        self.oracle.writes.last_mut().unwrap()
    }

    fn set(&mut self, value: ValueId) -> &mut Write {
        self.write(Some(value))
    }

    fn remove(&mut self) -> &mut Write {
        self.write(None)
    }

    /// Later requests are coordinated under this replica set.
    fn ring(&mut self, era: u64, is_rebalancing: bool) {
        self.origin = Origin { era, is_rebalancing, ..self.origin };
    }

    fn judge(&self, values: &[ValueId], is_final: bool) -> Result<Excused, String> {
        let (values, origin) = (&values.iter().copied().collect(), self.origin);
        self.oracle.judge(&Read { key: &key(), values, origin, ended_us: origin.begun_us + 5, is_final })
    }

    #[track_caller]
    fn allows(&self, values: &[ValueId]) {
        assert_eq!(self.judge(values, false), Ok(Excused::default()));
    }

    #[track_caller]
    fn rejects(&self, values: &[ValueId], reason: &str) {
        let what = self.judge(values, false).unwrap_err();
        assert!(what.contains(reason), "{what}");
    }
}

#[test]
fn an_earlier_set_does_not_excuse_the_loss_of_a_later_one() {
    let mut history = History::default();
    history.set(1);
    history.set(2);
    history.allows(&[2]);
    history.rejects(&[], "lacks");
}

#[test]
fn an_earlier_removal_does_not_excuse_a_loss_even_if_it_failed() {
    let mut history = History::default();
    history.remove().outcome = Outcome::Unsure;
    history.set(1);
    history.rejects(&[], "lacks");
}

#[test]
fn a_removal_in_flight_may_or_may_not_have_replaced_a_value() {
    let mut history = History::default();
    let removal = history.remove();
    (removal.outcome, removal.ended_us) = (Outcome::Unsure, None);
    history.set(1);
    history.allows(&[]);
    history.allows(&[1]);
}

#[test]
fn concurrent_sets_do_not_excuse_each_other() {
    let mut history = History::default();
    history.set(1).ended_us = Some(15);
    history.set(2);
    [&[1][..], &[2], &[1, 2]].into_iter().for_each(|values| history.allows(values));
    history.rejects(&[], "lacks");
}

#[test]
fn a_failed_set_replaces_a_value_only_with_its_own() {
    let mut history = History::default();
    history.set(1);
    history.set(2).outcome = Outcome::Unsure;
    history.allows(&[1]);
    history.allows(&[2]);
    history.rejects(&[], "lacks");
}

#[test]
fn a_replace_excuses_only_the_values_that_its_client_read() {
    let mut history = History::default();
    history.set(1);
    history.set(2).replaces = Replaces::Read(BTreeSet::new());
    history.set(3).replaces = Replaces::Read([2].into());
    history.allows(&[1, 3]);
    history.rejects(&[3], "lacks");
    history.rejects(&[1, 2, 3], "again");
}

#[test]
fn a_replaced_or_removed_value_must_not_return() {
    let mut history = History::default();
    history.set(1);
    history.set(2);
    history.rejects(&[1, 2], "again");
    history.remove();
    history.rejects(&[2], "again");
}

#[test]
fn a_value_that_nobody_wrote_is_rejected() {
    History::default().rejects(&[7], "nobody wrote");
}

#[test]
fn a_refused_write_has_no_effect() {
    let mut history = History::default();
    history.set(1);
    history.set(2).outcome = Outcome::Refused;
    history.remove().outcome = Outcome::Refused;
    history.rejects(&[2], "refused");
    history.rejects(&[], "lacks");
}

#[test]
fn a_value_expires_neither_early_nor_late() {
    let mut history = History::default();
    history.set(1).expires_us = Some(1_000);
    history.rejects(&[], "lacks");
    history.origin.begun_us = 1_001 + EXPIRES_WITHIN_US;
    history.allows(&[]);
    history.rejects(&[1], "expired");
}

#[test]
fn a_write_to_one_replica_is_lost_only_with_a_later_loss_of_a_replicas_disk() {
    let mut history = History::default();
    history.set(1).outcome = Outcome::OnOneReplica;
    history.allows(&[]);
    assert!(history.judge(&[], true).unwrap_err().contains("lacks"));
    history.oracle.lost_disks.insert(1, 7);
    assert!(history.judge(&[], true).unwrap_err().contains("lacks"));
    history.oracle.lost_disks.insert(0, 7);
    assert!(history.judge(&[], true).is_ok());
    history.set(2).outcome = Outcome::OnOneReplica;
    assert!(history.judge(&[], true).unwrap_err().contains("lacks"));
}

#[test]
fn a_stale_read_is_counted_during_rebalancing_and_rejected_after_it() {
    let mut history = History::default();
    history.oracle.rebalancing = Rebalancing::stormy(1);
    history.set(1);
    history.ring(1, true);
    assert_eq!(history.judge(&[], false).unwrap().stale_reads, 1);
    history.ring(1, false);
    history.rejects(&[], "lacks");
}

#[test]
fn a_value_survives_only_a_removal_that_began_during_rebalancing() {
    let mut history = History::default();
    history.oracle.rebalancing = Rebalancing::stormy(1);
    history.set(1);
    history.ring(1, true);
    history.remove();
    history.ring(1, false);
    assert_eq!(history.judge(&[1], true).unwrap().survivors, [1].into());
    history.remove();
    history.rejects(&[1], "again");
}

#[test]
fn a_row_removal_skips_only_a_half_removed_field_and_only_until_the_replicas_have_synced() {
    let mut history = History::default();
    history.set(1);
    history.remove().outcome = Outcome::Unsure;
    history.remove().replaces = Replaces::WithRow;
    assert_eq!(history.judge(&[1], false).unwrap().skipped_fields, [1].into());
    assert!(history.judge(&[1], true).unwrap_err().contains("again"));
    history.oracle.writes.remove(1);
    history.rejects(&[1], "again");
}

#[test]
fn a_wrong_clock_excuses_only_earlier_values_with_a_ttl() {
    let mut history = History::default();
    history.set(1).expires_us = Some(1_000);
    history.oracle.wrong_clocks.insert(0, history.origin.begun_us);
    assert_eq!(history.judge(&[], false).unwrap().expired_early, [1].into());
    history.oracle.writes[0].expires_us = None;
    history.rejects(&[], "lacks");
    history.set(2).expires_us = Some(1_000);
    history.rejects(&[], "lacks");
}
