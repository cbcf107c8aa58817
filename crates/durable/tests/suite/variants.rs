//! An untagged enum is stored as the variant that it is, or its turn fails.

use std::sync::Arc;

use bytes::Bytes;
use durable::macros::Wire;
use durable::names::EventStream;
use durable::{DurableAddr, DurableCx, Kind, Map, Store, Stream};
use genserver::Cx;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use uuid::Uuid;
use values::cbor::{self, Form};

use super::builds::{Build, on_build};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Wire)]
#[serde(untagged)]
enum Item {
    Name(String),
    Id(Uuid),
    Price(Decimal),
    File { body: Body },
    Line { x: u8 },
    Plane { x: u8, y: u8 },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Body {
    Text(String),
    Binary(Bytes),
}

fn samples() -> [Item; 6] {
    [
        Item::Name(Uuid::max().to_string()),
        Item::File { body: Body::Binary(Bytes::from_static(b"abc")) },
        Item::Id(Uuid::max()),
        // Its bytes are valid text too.
        Item::Id(Uuid::from_u128(7)),
        Item::Price(Decimal::TEN),
        Item::Plane { x: 1, y: 2 },
    ]
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Place {
    State,
    Row,
    Register,
    Event,
    Message,
    Reminder,
}

const ITEMS: EventStream<Item> = EventStream::named("items");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Desk {
    item: Option<Item>,
    rows: Map<u8, Item>,
}

#[durable::macros::server]
impl Desk {
    async fn put(&mut self, place: Place, sample: usize, own: DurableAddr<Desk>, cx: &mut Cx<Self>) {
        let item = samples()[sample].clone();
        match place {
            Place::State => self.item = Some(item),
            Place::Row => drop(self.rows.insert(0, item).await),
            Place::Register => cx.set_register("items", &sample.to_string(), &item),
            Place::Event => ITEMS.emit(cx, &item),
            Place::Message => cx.send(&own, DeskTake { item }),
            Place::Reminder => cx.remind("take", SECOND, DeskTake { item }),
        }
    }

    #[cast]
    async fn take(&mut self, item: Item) {
        self.item = Some(item);
    }

    async fn find(&mut self, sample: usize) -> Item {
        self.item = Some(samples()[0].clone());
        samples()[sample].clone()
    }

    async fn has(&self, sample: usize) -> bool {
        self.rows.get(&0).await.or(self.item.clone()) == Some(samples()[sample].clone())
    }
}

fn program() -> Build {
    Arc::new(|app| {
        EventStream::named("items").declare(&app.member, Stream::<Item>::new())?;
        durable::names::Register::<Item>::named("items").declare(&app.member);
        Ok(app.serve("desks", Kind::<Desk>::default()).map(drop)?)
    })
}

/// The first `accepted` samples arrive, and the others are rejected.
fn keeps_or_rejects(place: Place, accepted: usize) {
    on_build(1, program(), move |site| async move {
        let desk = |store: &Store, sample: usize| store.kind::<Desk>("desks").key(sample.to_string());
        for sample in 0..samples().len() {
            let put =
                async move |store: Store| desk(&store, sample).put(place, sample, desk(&store, sample)).await;
            match site.with(put).await {
                Ok(()) => assert!(sample < accepted, "{place:?} {sample}"),
                Err(error) => {
                    let error = error.to_string();
                    assert!(
                        sample >= accepted && error.contains("narrower variant"),
                        "{place:?} {sample}: {error}"
                    );
                }
            }
        }
        site.world.run_for(2 * SECOND).await;
        site.restart().await;
        site.with(async move |store| {
            let mut events = store.events::<Item>("items");
            let mut missing = samples()[..accepted].to_vec();
            for sample in 0..accepted {
                let read = match place {
                    Place::Event => Some(events.next().await.unwrap().value),
                    Place::Register => {
                        store.registers::<Item>("items").get(&sample.to_string()).await.unwrap().into_value()
                    }
                    _ => desk(&store, sample).has(sample).await.unwrap().then(|| samples()[sample].clone()),
                };
                missing.retain(|item| Some(item) != read.as_ref());
            }
            assert_eq!(missing, [], "{place:?}");
        })
        .await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_state_row_or_event_takes_the_form_that_keeps_its_variant() {
    for place in [Place::State, Place::Row, Place::Event] {
        keeps_or_rejects(place, 3);
    }
}

#[tier::slow]
#[test]
fn a_register_message_or_reminder_keeps_its_variant_or_is_rejected() {
    for place in [Place::Register, Place::Message, Place::Reminder] {
        keeps_or_rejects(place, 2);
    }
}

#[tier::slow]
#[test]
fn an_argument_or_reply_that_would_be_another_variant_changes_nothing() {
    on_build(1, program(), async |site| {
        site.with(async |store| {
            let desk = store.kind::<Desk>("desks").key("a");
            for (sample, item) in samples().into_iter().enumerate().skip(2) {
                for error in [desk.take(item).await.unwrap_err(), desk.find(sample).await.unwrap_err()] {
                    assert!(error.to_string().contains("narrower variant"), "{error}");
                }
            }
            assert!(!desk.has(0).await.unwrap());
            assert_eq!(desk.find(1).await.unwrap(), samples()[1]);
        })
        .await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_marked_text_is_rejected_only_by_a_string_that_precedes_its_variant() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Ordered {
        Id(Uuid),
        Price(Decimal),
        Name(String),
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Text {
        Any(String),
    }
    for value in [Ordered::Id(Uuid::from_u128(7)), Ordered::Price(Decimal::TEN)] {
        let marked = cbor::encode_unread(&value, Form::Readable).unwrap();
        assert_eq!(cbor::decode::<Ordered>(&marked).unwrap().0, value);
        assert!(cbor::decode::<Text>(&marked).is_ok() && cbor::decode::<String>(&marked).is_ok());
        assert!(cbor::decode::<Item>(&marked).unwrap_err().is_other_variant());
    }
    let plain =
        (Uuid::max(), vec![Some(Decimal::TEN)], vec![Uuid::nil()], Ordered::Name(Uuid::max().to_string()));
    assert_eq!(cbor::encode_unread(&plain, Form::Readable), cbor::encode_as(&plain, Form::Readable));
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

/// One build of a server with an owner of this type.
macro_rules! build {
    ($module:ident, $owner:ty) => {
        mod $module {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(super) struct Shop {
                owner: Option<$owner>,
                rows: Map<u8, $owner>,
            }

            #[durable::macros::server]
            impl Shop {
                pub(super) async fn set(&mut self, owner: $owner, in_state: bool) {
                    self.owner = in_state.then(|| owner.clone());
                    self.rows.insert(0, owner).await;
                }

                pub(super) async fn get(&self, in_state: bool) -> Option<$owner> {
                    if in_state { self.owner.clone() } else { self.rows.get(&0).await }
                }
            }

            pub(super) fn shop(store: &Store, in_state: bool) -> DurableAddr<Shop> {
                store.kind("shops").key(in_state.to_string())
            }

            pub(super) fn program() -> Build {
                Arc::new(|app| Ok(app.serve("shops", Kind::<Shop>::default()).map(drop)?))
            }
        }
    };
}

build!(id_first, Either<Uuid, String>);
build!(name_first, Either<String, Uuid>);

#[tier::slow]
#[test]
fn a_build_with_reordered_variants_does_not_read_a_stored_id_as_a_name() {
    use id_first::ShopMethods as _;
    use name_first::ShopMethods as _;
    const ID: Either<Uuid, String> = Either::First(Uuid::max());
    on_build(1, id_first::program(), async |site| {
        for in_state in [true, false] {
            site.with(async move |store| id_first::shop(&store, in_state).set(ID, in_state).await).await?;
            site.switch_to(name_first::program()).await;
            let read =
                site.with(async move |store| name_first::shop(&store, in_state).get(in_state).await).await;
            assert!(matches!(read, Err(durable::Error::UnreadableState { .. })), "{read:?}");
            site.switch_to(id_first::program()).await;
            for place in [in_state, false] {
                let read =
                    site.with(async move |store| id_first::shop(&store, in_state).get(place).await).await;
                assert_eq!(read?, Some(ID));
            }
        }
        Ok(())
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Till {
    prices: Vec<Either<u8, u8>>,
}

#[durable::macros::server]
impl Till {
    async fn echo(&self, prices: Vec<Either<u8, u8>>) -> Vec<Either<u8, u8>> {
        prices
    }

    async fn quote(&self) -> Option<Either<u8, u8>> {
        Some(Either::Second(1))
    }

    async fn keep(&mut self) {
        self.prices.push(Either::Second(1));
    }
}

#[tier::slow]
#[test]
fn the_later_of_two_variants_of_one_type_is_no_argument_reply_or_state() {
    let program: Build = Arc::new(|app| Ok(app.serve("tills", Kind::<Till>::default()).map(drop)?));
    on_build(1, program, async |site| {
        site.with(async |store| {
            let till = store.kind::<Till>("tills").key("a");
            assert_eq!(till.echo(vec![Either::First(1)]).await.unwrap(), [Either::First(1)]);
            let argument = till.echo(vec![Either::Second(1)]).await.unwrap_err();
            for error in [argument, till.quote().await.unwrap_err(), till.keep().await.unwrap_err()] {
                assert!(error.to_string().contains("another variant"), "{error}");
            }
        })
        .await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_decimal_does_not_round_a_small_float() {
    fn read<T: Serialize + serde::de::DeserializeOwned>(float: f64) -> Option<T> {
        let (value, ignored) = cbor::decode(&cbor::encode(&float).unwrap()).ok()?;
        ignored.check_numbers(&value).ok().map(|()| value)
    }
    for (float, decimal) in
        [(0.0, Some(Decimal::ZERO)), (1e-28, Some(Decimal::new(1, 28))), (1.5e-28, None), (1e-40, None)]
    {
        assert_eq!(read(float), decimal);
        assert_eq!(read(float), decimal.map(Either::<bool, _>::Second));
    }
}

#[tier::slow]
#[test]
fn a_decimal_does_not_round_a_long_text() {
    fn read<T: Serialize + serde::de::DeserializeOwned>(text: &str) -> Option<T> {
        let (value, ignored) = cbor::decode::<(T, Decimal)>(&cbor::encode(&(text, "1")).unwrap()).ok()?;
        ignored.check_numbers(&value).ok().map(|()| value.0)
    }
    for (text, decimal) in [
        ("0.0000000000000000000000000001", Some(Decimal::new(1, 28))),
        ("1.000000000000000000000000000000000", Some(Decimal::ONE)),
        ("-7.9228162514264337593543950335", Some(Decimal::from_parts(!0, !0, !0, true, 28))),
        ("0.00000000000000000000000000015", None),
        ("-9.0000000000000000000000000001", None),
        ("123456789012345.123456789012345678", None),
        ("1.00000000000000000000000000001e2", None),
        ("1.5e-28", None),
        ("15E-29", None),
        ("1.5e-27", Some(Decimal::new(15, 28))),
    ] {
        assert_eq!(read(text), decimal, "{text}");
        assert_eq!(read(text), decimal.map(Either::<bool, _>::Second), "{text}");
        assert_eq!(read(text), Some(Either::<bool, _>::Second(text.to_owned())));
    }
}

#[tier::slow]
#[test]
fn a_variant_deep_in_a_row_or_a_value_of_a_workflow_is_kept_or_rejected() {
    #[derive(Serialize, Deserialize)]
    struct Phone(String);

    for (sample, item) in samples().into_iter().enumerate() {
        let row = (1, vec![Some(item)]);
        match durable::seams::testing::write_value(&row, Form::Readable) {
            Ok(stored) => assert_eq!(row, cbor::decode(&stored).unwrap().0),
            Err(error) => assert!(sample >= 3 && error.contains("narrower variant"), "{error}"),
        }
    }
    let phones = vec![Either::<String, _>::Second(Phone("1".to_owned()))];
    assert!(
        durable::seams::testing::write_value(&phones, Form::Readable)
            .unwrap_err()
            .contains("narrower variant")
    );
}

build!(long_floats, Either<bool, f64>);

#[derive(Default, Serialize, Deserialize, Wire)]
#[wire(tag = "shop")]
struct Moving {
    rows: Map<u8, Either<bool, f32>>,
}

#[durable::macros::server]
impl Moving {
    async fn drain(&mut self) -> Vec<(u8, Either<bool, f32>)> {
        self.rows.drain(1).await
    }
}

#[tier::slow]
#[test]
fn draining_a_map_rounds_no_number() {
    use long_floats::ShopMethods as _;
    on_build(1, long_floats::program(), async |site| {
        site.with(async |store| {
            long_floats::shop(&store, false).set(Either::Second(52.520_006_6), false).await
        })
        .await?;
        site.switch_to(Arc::new(|app| Ok(app.serve("shops", Kind::<Moving>::default()).map(drop)?))).await;
        let drained = site.with(async |store| store.kind::<Moving>("shops").key("false").drain().await).await;
        assert!(matches!(drained, Err(durable::Error::UnreadableState { .. })), "{drained:?}");
        Ok(())
    });
}
