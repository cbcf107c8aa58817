//! What is remembered of a shape holds for the other values of that shape.

use proptest::prelude::*;
use rust_decimal::Decimal;

use super::*;
use crate::hash::hash;
use crate::samples::{Counted, Event, Sample, reads, sample};
use crate::signature::{of_body, of_type};

/// With its signature.
fn encoded<T: Serialize + DeserializeOwned + 'static>(
    value: &T,
    purpose: Purpose,
) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let mut bytes = Vec::new();
    let shape = append(&mut bytes, value, |_, _| false, purpose, None)?;
    let signature = of_body(value, &bytes, shape, of_type::<T>)?.to_vec();
    Ok((bytes, signature))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(tier::pick!(150, 5_000)))]

    #[test]
    fn a_familiar_list_is_sent_as_one_that_is_read_back(
        kinds in prop::collection::vec(
            sample().prop_filter("a shape says nothing of data that is tidied", |kind| !matches!(kind, Sample::Trimmed(_))),
            1..4,
        ),
        lists in prop::collection::vec(prop::collection::vec(any::<prop::sample::Index>(), 1..6), 4),
    ) {
        for picks in lists {
            let list = Vec::from_iter(picks.iter().map(|pick| pick.get(&kinds).clone()));
            // `Commit` remembers nothing.
            let sent = encoded(&list, Purpose::Send);
            prop_assert_eq!(&sent, &encoded(&list, Purpose::Commit));
            if let Ok((bytes, signature)) = sent && in_body(&bytes).is_none() {
                let unfamiliar = hash(&bytes);
                prop_assert_eq!(signature, &*of_body(&list, &bytes, unfamiliar, of_type::<()>).unwrap());
            }
        }
    }
}

#[test]
fn a_list_is_not_read_back_for_other_numbers_of_the_same_kinds() {
    /// Other tests may displace a proof, but not each time.
    fn is_remembered<T: Serialize + DeserializeOwned + Clone + 'static>(kinds: &[T; 2]) -> bool {
        let list = |count| Counted([vec![kinds[0].clone(); count], vec![kinds[1].clone()]].concat());
        (1..9).any(|count| reads(|| encoded(&list(count), Purpose::Send).unwrap()) == 0)
    }
    assert!(is_remembered(&[None, Some(1_u8)]));
    assert!(is_remembered(&[None, Some(Decimal::ONE)]));
    assert!(is_remembered(&[
        Event::Paid { id: uuid::Uuid::max(), price: Decimal::ONE },
        Event::Shipped { weight: 1.5 }
    ]));
}

#[test]
fn a_familiar_shape_hides_no_other_variant_in_a_tagged_part() {
    #[derive(Serialize, serde::Deserialize)]
    #[serde(untagged)]
    enum Text {
        Name(String),
        Price(Decimal),
    }
    #[derive(Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        Label { text: Text },
    }
    let name = || Tagged::Label { text: Text::Name("tea".to_owned()) };
    for count in 1..4 {
        encoded(&Vec::from_iter(std::iter::repeat_with(name).take(count)), Purpose::Send).unwrap();
    }
    let price = Tagged::Label { text: Text::Price(Decimal::ONE) };
    assert!(encoded(&vec![name(), price], Purpose::Send).unwrap_err().is_other_variant());
}
