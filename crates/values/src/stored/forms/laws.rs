//! The shortcuts to a form agree with a judgement of both forms.

use proptest::prelude::*;
use rust_decimal::Decimal;
use uuid::Uuid;

use super::*;
use crate::samples::{Counted, Millis, Sample, Secret, reads, sample};

type Samples = Vec<Sample>;

fn encoded<T: Serialize + DeserializeOwned>(value: &T) -> Encoded {
    let encoded = |form| unchanged_as(&mut Pair::new(value, never_differs), form);
    Encoded { readable: encoded(Form::Readable), compact: encoded(Form::Compact) }
}

/// The first form that reads back the same, or else the first that is read at all. `None` if the value is rejected.
fn best_form(value: &Samples, newest: Form) -> Option<Bytes> {
    let Encoded { readable, compact } = encoded(value);
    let judged = |own: &Result<Bytes, String>, other: &Result<Bytes, String>, form| {
        let own = own.clone().ok()?;
        let (again, ignored) = rewrite::<Samples>(&own, form).ok()?;
        let (crossed, _) = rewrite::<Samples>(&own, opposite(form)).unwrap();
        let is_same = other.as_ref().map_or(true, |other| same_items(&crossed, other));
        (!ignored.fields.iter().any(|name| has_changed(name, &own, &again))).then_some((own, is_same))
    };
    let forms = [judged(&readable, &compact, Form::Readable), judged(&compact, &readable, Form::Compact)];
    let same = forms.iter().flatten().filter(|(_, is_same)| *is_same);
    let allowed = &forms[usize::from(newest == Form::Compact)..];
    let candidates = allowed.iter().flatten().filter(|(_, is_same)| *is_same || same.clone().count() == 0);
    candidates.map(|(bytes, _)| bytes.clone()).next()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(tier::pick!(400, 10_000)))]

    #[test]
    fn a_value_gets_the_form_that_a_judgement_of_both_gives(
        value in prop::collection::vec(sample(), 1..4),
        newest in prop::sample::select(&[Form::Readable, Form::Compact][..]),
    ) {
        let best = best_form(&value, newest);
        prop_assert_eq!(&encoded(&value).choose(newest, &rewrite::<Samples>).ok(), &best);

        let plain = encode_as(&value, newest).unwrap();
        let ignored = decode_noting::<Samples>(&plain).map(|(_, ignored)| ignored);
        if ignored.as_ref().is_ok_and(|ignored| is_certain(&plain, newest, ignored) && !ignored.may_differ) {
            return Ok(());
        }
        let has_untagged = ignored.is_ok_and(|ignored| ignored.has_untagged);
        let marked = |best: Bytes| cbor::with_marks(&value, &best).filter(|_| has_untagged).map_or(best, Bytes::from);
        prop_assert_eq!(write(&value, newest).ok(), best.map(marked));
    }
}

#[test]
fn a_part_that_is_lost_in_the_readable_form_is_kept_beside_a_decimal() {
    let time = (Decimal::ONE, Millis(1_500));
    assert_eq!(decode(&write(&time, Form::Readable).unwrap()), Ok(time));
    let secret = (Decimal::ONE, Secret("key".to_owned()));
    assert_eq!(decode(&write(&secret, Form::Readable).unwrap()), Ok(secret));
}

#[test]
fn ids_and_money_are_read_back_once() {
    let line = Counted((Uuid::max(), Decimal::ONE));
    assert_eq!(reads(|| write(&line, Form::Readable).unwrap()), 1);
    let both = encoded(&line);
    assert_eq!(reads(|| both.choose(Form::Readable, &rewrite::<Counted<(Uuid, Decimal)>>).unwrap()), 1);
}
