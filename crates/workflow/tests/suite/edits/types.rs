//! The pairs of types, their values, and the carrier that stands for any of them.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use genserver::Wire;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use sim::Random;

/// Two types, the edit from the first to the second, and its reverse.
pub(super) const EDITS: &[(Type, Type, &str, &str)] = &[
    (Type::U8, Type::U32, "widen an integer", "narrow an integer"),
    (Type::U32, Type::I64, "widen an integer", "narrow an integer"),
    (Type::Bill, Type::SignedBill, "widen an integer", "narrow an integer"),
    (Type::U64, Type::I64, "change a sign", "change a sign"),
    (Type::F32, Type::F64, "`f32` to `f64`", "`f64` to `f32`"),
    (Type::Pair, Type::Triple, "resize a tuple", "resize a tuple"),
    (Type::Move, Type::Reordered, "reorder fields", "reorder fields"),
    (Type::Moves, Type::ReorderedMoves, "reorder fields", "reorder fields"),
    (Type::Move, Type::WithFee, "add a required field", "remove a required field"),
    (Type::Move, Type::Renamed, "rename a required field", "rename a required field"),
    (Type::Move, Type::WithTip, "add an `Option`", "remove an `Option`"),
    (Type::Tagged, Type::TaggedWithTip, "add an `Option`", "remove one in a tagged enum"),
    (Type::WithTip, Type::WithGift, "rename an `Option`", "rename an `Option`"),
    (Type::State, Type::Swapped, "reorder variants", "reorder variants"),
    (Type::State, Type::Inserted, "add a variant", "remove a variant"),
    (Type::State, Type::Appended, "add a variant", "remove the last variant"),
    (Type::State, Type::Settled, "rename a variant", "rename a variant"),
];

/// One type of each sort. Both builds have it.
pub(super) const CONTROLS: &[Type] =
    &[Type::F64, Type::Pair, Type::SignedBill, Type::Moves, Type::TaggedWithTip];

macro_rules! derived {
    ($($item:item)*) => { $(#[derive(Clone, Serialize, Deserialize)] $item)* };
}

derived! {
    struct Move { from: u32, to: u32 }
    struct Reordered { to: u32, from: u32 }
    struct Renamed { from: u32, target: u32 }
    struct WithFee { from: u32, to: u32, fee: u32 }
    struct WithTip { from: u32, tip: Option<u32>, to: u32 }
    struct WithGift { from: u32, gift: Option<u32>, to: u32 }
    struct AliasedGift { from: u32, #[serde(alias = "tip")] gift: Option<u32>, to: u32 }
    struct WithDefault { from: u32, to: u32, #[serde(default)] fee: u32 }
    #[serde(deny_unknown_fields)]
    struct ClosedMove { from: u32, to: u32 }
    #[serde(deny_unknown_fields)]
    struct ClosedWithTip { from: u32, tip: Option<u32>, to: u32 }
    struct Flat<T> { #[serde(flatten)] inner: T }

    enum State { Due, Paid }
    enum Swapped { Paid, Due }
    enum Settled { Due, Settled }
    enum AliasedSettled { Due, #[serde(alias = "Paid")] Settled }
    enum Inserted { Due, Void, Paid }
    enum Appended { Due, Paid, Void }

    enum Bill<T> { Due(T) }
    #[serde(tag = "type")]
    enum Tagged<T> { Move(T) }
}

macro_rules! types {
    (|$draw:ident| $($name:ident($real:ty) = $sample:expr;)*) => {
        #[derive(Debug, Clone, Copy)]
        pub(super) enum Type {
            $($name),*
        }

        /// It writes exactly what the real type writes.
        #[derive(Clone, Serialize)]
        #[serde(untagged)]
        enum Real {
            $($name($real)),*
        }

        impl Type {
            fn read<'de, D: Deserializer<'de>>(self, reader: D) -> Result<Real, D::Error> {
                match self {
                    $(Self::$name => match Deserialize::deserialize(reader) {
                        // `map` or `?` would be instantiated for each type and each codec.
                        Ok(value) => Ok(Real::$name(value)),
                        Err(error) => Err(error),
                    }),*
                }
            }

            fn sample(self, $draw: &mut Draw<'_>) -> Value {
                match self {
                    $(Self::$name => json!($sample)),*
                }
            }
        }
    };
}

types! { |draw|
    U8(u8) = draw.number(0, u8::MAX, |bits| bits as u8);
    U32(u32) = draw.cents();
    U64(u64) = draw.number(0, u64::MAX, |bits| bits);
    I64(i64) = draw.number(i64::MIN, i64::MAX, u64::cast_signed);
    F32(f32) = draw.number(0.1, f32::MAX, |bits| bits as f32 / 7.0);
    F64(f64) = draw.number(0.1, f64::MAX, |bits| bits as f64 / 7.0);
    Move(Move) = draw.fields(&["from", "to"]);
    Reordered(Reordered) = draw.fields(&["from", "to"]);
    Renamed(Renamed) = draw.fields(&["from", "target"]);
    WithFee(WithFee) = draw.fields(&["from", "to", "fee"]);
    WithTip(WithTip) = draw.with_option("tip");
    WithGift(WithGift) = draw.with_option("gift");
    State(State) = draw.variant(&["Due", "Paid"]);
    Swapped(Swapped) = draw.variant(&["Due", "Paid"]);
    Settled(Settled) = draw.variant(&["Due", "Settled"]);
    Inserted(Inserted) = draw.variant(&["Due", "Paid", "Void"]);
    Appended(Appended) = draw.variant(&["Due", "Paid", "Void"]);
    Pair((u32, u32)) = [draw.cents(), draw.cents()];
    Triple((u32, u32, u32)) = [draw.cents(), draw.cents(), draw.cents()];
    Bill(Option<Bill<u32>>) = draw.option(|draw| json!({ "Due": Type::U32.sample(draw) }));
    SignedBill(Option<Bill<i64>>) = draw.option(|draw| json!({ "Due": Type::I64.sample(draw) }));
    Tagged(Tagged<Move>) = Tagged::Move(Type::Move.sample(draw));
    TaggedWithTip(Tagged<WithTip>) = Tagged::Move(Type::WithTip.sample(draw));
    Moves(Vec<Move>) = draw.list(Type::Move);
    ReorderedMoves(Vec<Reordered>) = draw.list(Type::Move);
    MaybeU32(Option<u32>) = draw.option(|draw| draw.cents().into());
    Text(String) = draw.cents().to_string();
    AliasedGift(AliasedGift) = draw.with_option("gift");
    AliasedSettled(AliasedSettled) = draw.variant(&["Due", "Settled"]);
    WithDefault(WithDefault) = Type::WithFee.sample(draw);
    ClosedMove(ClosedMove) = Type::Move.sample(draw);
    ClosedWithTip(ClosedWithTip) = Type::WithTip.sample(draw);
    TaggedWithGift(Tagged<WithGift>) = Tagged::Move(Type::WithGift.sample(draw));
    TaggedWithFee(Tagged<WithFee>) = Tagged::Move(Type::WithFee.sample(draw));
    FlatMove(Flat<Move>) = Type::Move.sample(draw);
    FlatWithTip(Flat<WithTip>) = Type::WithTip.sample(draw);
    FlatWithGift(Flat<WithGift>) = Type::WithGift.sample(draw);
    FlatWithFee(Flat<WithFee>) = Type::WithFee.sample(draw);
}

impl Type {
    /// Both edges, every variant, a small value and a random one.
    pub(super) fn samples(self, random: &mut Random) -> Vec<Value> {
        let sizes = [Size::Least, Size::Small, Size::Greatest, Size::Any];
        sizes.map(|size| self.sample(&mut Draw { size, random })).into()
    }

    /// A key cannot contain a struct. Each of these structs has a field `from`.
    pub(super) fn can_be_key(self) -> bool {
        !json!(self.samples(&mut Random::new(0))).to_string().contains("from")
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Size {
    Least,
    /// It fits every type of number.
    Small,
    Greatest,
    Any,
}

struct Draw<'a> {
    size: Size,
    random: &'a mut Random,
}

impl Draw<'_> {
    fn number<T: From<u8>>(&mut self, least: T, greatest: T, of_bits: fn(u64) -> T) -> T {
        match self.size {
            Size::Least => least,
            Size::Small => T::from(1 + self.random.below(255) as u8),
            Size::Greatest => greatest,
            Size::Any => of_bits((self.random.bits().cast_signed() >> self.random.below(64)).cast_unsigned()),
        }
    }

    fn cents(&mut self) -> u32 {
        self.number(0, u32::MAX, |bits| bits as u32)
    }

    fn fields(&mut self, names: &[&str]) -> Value {
        names.iter().map(|name| (*name, self.cents())).collect()
    }

    fn option(&mut self, some: impl FnOnce(&mut Self) -> Value) -> Option<Value> {
        (self.size != Size::Least).then(|| some(self))
    }

    fn with_option(&mut self, name: &str) -> Value {
        json!({ "from": self.cents(), "to": self.cents(), name: self.option(|draw| draw.cents().into()) })
    }

    fn variant(&self, names: &[&str]) -> Value {
        names[self.size as usize % names.len()].into()
    }

    fn list(&mut self, element: Type) -> Value {
        (0..self.size as usize).map(|_| element.sample(self)).collect()
    }
}

/// A value of one build's type. So the servers are compiled for each build, and not for each type. The writer is build 0.
#[derive(Clone, Serialize)]
#[serde(transparent)]
pub(super) struct Carrier<const BUILD: usize>(Real);

impl<const BUILD: usize> Carrier<BUILD> {
    pub(super) fn of(json: &Value) -> Option<Self> {
        Self::deserialize(json).ok()
    }

    /// A sample of the case, by its number.
    pub(super) fn sample(at: usize) -> Self {
        assert!(BUILD == 0, "the reader's build has repeated the work of the writer's");
        Self::of(&Case::current().samples[at]).unwrap()
    }

    pub(super) fn json(&self) -> Value {
        json!(self)
    }
}

impl<'de, const BUILD: usize> Deserialize<'de> for Carrier<BUILD> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        Case::chosen(BUILD).read(reader).map(Self)
    }
}

impl<const BUILD: usize> Wire for Carrier<BUILD> {
    const TAG: &'static str = "value";
}

/// The types and values of one simulation.
pub(super) struct Case {
    /// Of each build.
    types: [Type; 3],
    pub(super) samples: Vec<Value>,
    /// What handlers have seen, by key. It bypasses the codecs.
    pub(super) seen: RefCell<BTreeMap<String, Value>>,
}

thread_local! {
    /// The product caches the layouts of types for each thread, so a carrier never changes its type within one.
    /// The only global cache says that a shape reads back from postcard, on which the types of one shape agree.
    static CASE: OnceCell<Rc<Case>> = const { OnceCell::new() };
}

impl Case {
    pub(super) fn begin(types: [Type; 3], samples: Vec<Value>) {
        let case = Rc::new(Self { types, samples, seen: RefCell::default() });
        assert!(CASE.with(|current| current.set(case).is_ok()), "each case needs a new thread");
    }

    pub(super) fn current() -> Rc<Self> {
        CASE.with(|current| Rc::clone(current.get().unwrap()))
    }

    pub(super) fn chosen(build: usize) -> Type {
        Self::current().types[build]
    }
}
