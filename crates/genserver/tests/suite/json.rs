//! Messages in JSON: what they reach, what they look like, and what becomes of wrong ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use genserver::{
    Addr, CallError, Config, Cx, Executed, GenServer, HandleCall, HandleCast, JsonError, JsonMessage,
    MessageInfo, Outcome, ReplyTo, Request, Routes, System, Wire,
};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Payment {
    Cash,
    Card { number: String, year: u16 },
    Voucher(u128),
    Split(Box<Payment>, Box<Payment>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Item {
    sku: String,
    count: NonZeroU32,
    price: f64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    items: Vec<Item>,
    pay: Payment,
    note: Option<String>,
    from: IpAddr,
    photo: Vec<u8>,
    tags: BTreeMap<u64, (bool, char)>,
    shop: Option<Addr<Shop>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Refused {
    reason: String,
}

#[derive(Serialize, Deserialize)]
struct OrderV1(String);
#[derive(Serialize, Deserialize)]
struct Count;
#[derive(Serialize, Deserialize)]
struct Forget;
/// Asks the shop at that address how many orders it had.
#[derive(Serialize, Deserialize)]
struct Ask(Addr<Shop>);
/// Its reply has keys that JSON has no place for.
#[derive(Serialize, Deserialize)]
struct Odd;
/// Gets no reply.
#[derive(Serialize, Deserialize)]
struct Ignore;

macro_rules! messages {
    ($($message:ident $tag:literal $version:literal $(=> $reply:ty)?;)*) => { $(
        impl Wire for $message {
            const TAG: &'static str = $tag;
            const VERSION: u16 = $version;
        }
        $(impl Request for $message {
            type Reply = $reply;
        })?
    )* };
}

messages! {
    OrderV1 "order" 1 => Result<Order, Refused>;
    Order "order" 2 => Result<Order, Refused>;
    Count "count" 1 => u64;
    Forget "forget" 1;
    Ask "ask" 1 => Result<u64, String>;
    Odd "odd" 1 => BTreeMap<(u8, u8), f64>;
    Ignore "ignore" 1 => u64;
}

impl From<OrderV1> for Order {
    fn from(OrderV1(sku): OrderV1) -> Self {
        let price = if sku == "air" { f64::NAN } else { 0.5 };
        let item = Item { sku, count: NonZeroU32::MIN, price };
        let from = IpAddr::from([127, 0, 0, 1]);
        Self {
            items: vec![item],
            pay: Payment::Cash,
            note: None,
            from,
            photo: vec![],
            tags: BTreeMap::new(),
            shop: None,
        }
    }
}

#[derive(Default)]
struct Shop {
    orders: u64,
}

impl GenServer for Shop {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Order>().upgrade::<OrderV1, Order>().call::<Count>().cast::<Forget>();
        routes.call::<Ask>().call::<Odd>().call::<Ignore>();
    }
}

impl HandleCall<Order> for Shop {
    async fn call(
        &mut self,
        order: Order,
        reply: ReplyTo<Result<Order, Refused>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        self.orders += 1;
        let nothing = Refused { reason: "nothing was ordered".to_owned() };
        reply.send(if order.items.is_empty() { Err(nothing) } else { Ok(order) })
    }
}

impl HandleCall<Count> for Shop {
    async fn call(&mut self, _: Count, reply: ReplyTo<u64>, _: &mut Cx<Self>) -> Outcome {
        reply.send(self.orders)
    }
}

impl HandleCast<Forget> for Shop {
    async fn cast(&mut self, _: Forget, _: &mut Cx<Self>) -> Outcome {
        self.orders = 0;
        Outcome::Continue
    }
}

impl HandleCall<Ask> for Shop {
    async fn call(
        &mut self,
        Ask(shop): Ask,
        reply: ReplyTo<Result<u64, String>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(shop.call(Count).await.map_err(|error| error.to_string()))
    }
}

impl HandleCall<Odd> for Shop {
    async fn call(&mut self, _: Odd, reply: ReplyTo<BTreeMap<(u8, u8), f64>>, _: &mut Cx<Self>) -> Outcome {
        reply.send(BTreeMap::from([((1, 2), 0.5)]))
    }
}

impl HandleCall<Ignore> for Shop {
    async fn call(&mut self, _: Ignore, _: ReplyTo<u64>, _: &mut Cx<Self>) -> Outcome {
        Outcome::Continue
    }
}

async fn shops() -> System {
    let system = System::local_with(Config::default().reply_bytes_max(1_000));
    for name in ["shop", "other"] {
        system.spawn(name, Shop::default()).await.unwrap();
    }
    system
}

/// Calls the shop with `tag` or `tag@version`.
async fn call(system: &System, message: &str, text: &str) -> Result<String, JsonError> {
    system.call_json("shop", json(message, text), SECOND).await
}

fn json<'a>(message: &'a str, text: &'a str) -> JsonMessage<'a> {
    let (tag, version) = message.split_once('@').map_or((message, None), |(tag, of)| (tag, Some(of)));
    JsonMessage { tag, version: version.map(|version| version.parse().unwrap()), text }
}

const ORDER: &str = r#"{"items":[{"sku":"tea","count":2,"price":1.5}],"pay":{"Split":["Cash",{"Voucher":340282366920938463463374607431768211455}]},"note":null,"from":"::1","photo":[1,2],"tags":{"18446744073709551615":[true,"é"]},"shop":{"Named":{"node":"local","name":"other"}}}"#;

#[tokio::test(start_paused = true)]
async fn every_value_arrives_and_comes_back_as_it_was() {
    let system = shops().await;
    assert_eq!(call(&system, "order", ORDER).await.unwrap(), format!(r#"{{"Ok":{ORDER}}}"#));
    let empty = r#"{"items":[],"pay":"Cash","from":"::1","photo":[],"tags":{}}"#;
    let refused = call(&system, "order@2", empty).await.unwrap();
    assert_eq!(refused, r#"{"Err":{"reason":"nothing was ordered"}}"#);
    assert_eq!(call(&system, "count", " null ").await.unwrap(), "2");
    // An address that was read from JSON can be called.
    let other = r#"{"Named":{"node":"local","name":"other"}}"#;
    assert_eq!(call(&system, "ask", other).await.unwrap(), r#"{"Ok":0}"#);
    system.cast_json("shop", json("forget", "null")).unwrap();
    assert_eq!(call(&system, "count", "null").await.unwrap(), "0");
}

#[tokio::test(start_paused = true)]
async fn an_older_version_is_upgraded() {
    let system = shops().await;
    let reply = call(&system, "order@1", "\"tea\"").await.unwrap();
    assert!(reply.starts_with(r#"{"Ok":{"items":[{"sku":"tea","count":1,"price":0.5}]"#), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn a_reply_with_a_nan_is_an_error_and_not_null() {
    let error = call(&shops().await, "order@1", "\"air\"").await.unwrap_err();
    assert!(matches!(error, JsonError::Reply { .. }) && error.to_string().contains("NaN"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn what_is_wrong_is_said_and_not_carried_out() {
    let system = shops().await;
    let taken = "it accepts ask@1, count@1, forget@1, ignore@1, odd@1, order@1, order@2";
    for (message, text, said) in [
        ("hallo", "null", &*format!("`shop` rejects `hallo`; {taken}")),
        ("order@3", "null", &format!("`shop` rejects `order@3`; {taken}")),
        ("forget", "null", "`forget` is a cast and has no reply: use `cast`"),
        ("order@1", "Ada", "`order` version 1 cannot be read: expected value at line 1 column 1"),
        (
            "order@1",
            "5",
            "`order` version 1 cannot be read: invalid type: integer `5`, expected a string at line 1 column 1",
        ),
        ("order@1", "\"a\" 1", "`order` version 1 cannot be read: trailing characters at line 1 column 5"),
        ("order", "{}", "`order` version 2 cannot be read: missing field `items` at line 1 column 2"),
    ] {
        let error = call(&system, message, text).await.unwrap_err();
        assert_eq!((&*error.to_string(), error.executed()), (said, Executed::No), "{message} {text}");
    }
    let error = system.cast_json("shop", json("count", "null")).unwrap_err();
    assert_eq!(error.to_string(), "`count` is a call and has a reply: use `call`");
    let error = system.cast_json("shoe", json("count", "null")).unwrap_err();
    assert_eq!(error.to_string(), "no server `shoe` on node `local`");
    assert_eq!(call(&system, "count", "null").await.unwrap(), "0");
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_does_not_come_back_is_said_to_be_carried_out() {
    let system = shops().await;
    let error = call(&system, "odd", "null").await.unwrap_err();
    let said = "`odd` version 1 was executed, but its reply cannot be written in JSON: key must be a string";
    assert_eq!((&*error.to_string(), error.executed()), (said, Executed::Yes));
    let long = format!("\"{}\"", "x".repeat(1_000));
    let error = call(&system, "order@1", &long).await.unwrap_err();
    assert!(error.to_string().ends_with("over the limit of 1000: request less data"), "{error}");
    assert_eq!(error.executed(), Executed::Yes);
    assert_eq!(call(&system, "ignore", "null").await, Err(JsonError::Call(CallError::NoReply)));
    let shop = system.whereis::<Shop>("shop").unwrap();
    shop.pause();
    let error = call(&system, "count", "null").await.unwrap_err();
    assert!(matches!(error, JsonError::Call(CallError::Timeout { .. })), "{error:?}");
}

/// Types of all kinds, each with what it has to look like.
mod shapes {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Unit;
    #[derive(Serialize, Deserialize)]
    pub(super) struct Pair(u8, bool);
    #[derive(Serialize, Deserialize)]
    pub(super) struct Tree {
        pub(super) leaf: i64,
        pub(super) children: Vec<Tree>,
        pub(super) next: Option<Box<Tree>>,
    }
    /// The first variants hold it twice, and only the last has an end.
    #[derive(Serialize, Deserialize)]
    pub(super) enum Term {
        Add(Box<Term>, Box<Term>),
        Not(Box<Term>),
        When { is: Box<Term>, then: Box<Term> },
        Number(f32),
    }
    #[derive(Serialize, Deserialize)]
    pub(super) enum Coin {
        Head,
        Tail(Side),
    }
    #[derive(Serialize, Deserialize)]
    pub(super) enum Side {
        Left,
        Right,
    }
    #[derive(Serialize, Deserialize)]
    pub(super) struct Named {
        #[serde(rename = "a \"name\"")]
        pub(super) name: Coin,
        #[serde(skip)]
        pub(super) _cache: u8,
        pub(super) side: Option<Side>,
    }
    /// It takes no text that anybody would think of.
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "String", into = "String")]
    pub(super) struct Odd(String);
    impl TryFrom<String> for Odd {
        type Error = &'static str;
        fn try_from(_: String) -> Result<Self, &'static str> {
            Err("no")
        }
    }
    impl From<Odd> for String {
        fn from(Odd(text): Odd) -> Self {
            text
        }
    }
    impl Clone for Odd {
        fn clone(&self) -> Self {
            Self(self.0.clone())
        }
    }
    #[derive(Serialize, Deserialize)]
    pub(super) struct Partly {
        pub(super) known: u8,
        pub(super) odd: Odd,
        pub(super) later: u8,
    }
}

/// A message that holds nothing but a `T`, which is what it looks like.
#[derive(Serialize, Deserialize)]
#[serde(transparent, bound = "T: Serialize + serde::de::DeserializeOwned")]
struct Of<T>(T);

impl<T: Serialize + serde::de::DeserializeOwned + Send + 'static> Wire for Of<T> {
    const TAG: &'static str = "of";
}

struct Any<T>(std::marker::PhantomData<fn(T)>);

impl<T: Serialize + serde::de::DeserializeOwned + Send + 'static> GenServer for Any<T> {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Of<T>>();
    }
}

impl<T: Serialize + serde::de::DeserializeOwned + Send + 'static> HandleCast<Of<T>> for Any<T> {
    async fn cast(&mut self, _: Of<T>, _: &mut Cx<Self>) -> Outcome {
        Outcome::Continue
    }
}

async fn shape<T: Serialize + serde::de::DeserializeOwned + Send + 'static>() -> String {
    let system = System::local();
    system.spawn("any", Any::<T>(std::marker::PhantomData)).await.unwrap();
    let [MessageInfo { tag: "of", version: 1, call: false, cast: true, shape: Some(shape), .. }] =
        &system.messages("any").unwrap()[..]
    else {
        panic!("it takes one message")
    };
    shape.clone()
}

#[tokio::test(start_paused = true)]
async fn messages_say_what_they_look_like() {
    assert_eq!(shape::<String>().await, "string");
    assert_eq!(shape::<shapes::Unit>().await, "null");
    assert_eq!(shape::<shapes::Pair>().await, "[u8, bool]");
    assert_eq!(shape::<[u8; 32]>().await, "[u8; 32]");
    assert_eq!(shape::<Vec<(i8, u128)>>().await, "[[i8, u128], …]");
    assert_eq!(shape::<BTreeMap<String, Vec<u16>>>().await, "{string: [u16, …], …}");
    assert_eq!(shape::<BTreeSet<char>>().await, "[char, …]");
    assert_eq!(shape::<Bytes>().await, "[u8, …]");
    assert_eq!(shape::<Duration>().await, r#"{"secs": u64, "nanos": u32}"#);
    assert_eq!(shape::<(IpAddr, SocketAddr, NonZeroU32)>().await, "[string, string, u32]");
    assert_eq!(shape::<shapes::Tree>().await, r#"{"leaf": i64, "children": [Tree, …], "next": null | Tree}"#);
    assert_eq!(
        shape::<shapes::Term>().await,
        r#"{"Add": [Term, Term]} | {"Not": Term} | {"When": {"is": Term, "then": Term}} | {"Number": f32}"#
    );
    assert_eq!(
        shape::<shapes::Named>().await,
        r#"{"a \"name\"": "Head" | {"Tail": "Left" | "Right"}, "side": null | "Left" | "Right"}"#
    );
    assert_eq!(
        shape::<Result<Result<u8, bool>, String>>().await,
        r#"{"Ok": {"Ok": u8} | {"Err": bool}} | {"Err": string}"#
    );
    assert_eq!(shape::<shapes::Partly>().await, r#"{"known": u8, "odd": string, "later": u8}"#);
    assert_eq!(
        shape::<Order>().await,
        concat!(
            r#"{"items": [{"sku": string, "count": u32, "price": f64}, …], "#,
            r#""pay": "Cash" | {"Card": {"number": string, "year": u16}} | {"Voucher": u128} | {"Split": [Payment, Payment]}, "#,
            r#""note": null | string, "from": string, "photo": [u8, …], "tags": {u64: [bool, char], …}, "#,
            r#""shop": null | {"Named": {"node": string, "name": string}} | "#,
            r#"{"Instance": {"node": string, "incarnation": u64, "number": u64, "name": null | string}}}"#
        )
    );
}
