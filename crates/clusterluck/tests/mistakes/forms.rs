//! Mistakes that the macros find.
use clusterluck::prelude::*;

#[clusterluck::server] //~ belongs on the `impl` block
pub struct OnTheStruct;

pub struct OnATrait;
#[clusterluck::server]
impl GenServer for OnATrait {} //~ without a trait

pub struct Generic<T>(T);
#[clusterluck::server]
impl<T> Generic<T> {} //~ needs a concrete type

pub struct Shop;
#[clusterluck::server(name = "shop")] //~ has no options
impl Shop {
    async fn borrowed(&mut self, name: &str) {} //~ such as `String` for `&str`
    async fn lends(&self) -> &str { "" } //~ own their data
    async fn vague(&mut self, name: impl Into<String>) {} //~ concrete types
    async fn generic<T>(&mut self, value: T) {} //~ cannot be generic
    async fn consumes(self) {} //~ return `Outcome::Stop`
    async fn unnamed(&mut self, (a, b): (u8, u8)) {} //~ give this argument a name
    async fn shared(&mut self, cx: Cx<Self>) {} //~ `&mut Cx<Self>`
    async unsafe fn risky(&mut self) {} //~ cannot be `unsafe`
    async fn stop(&mut self) {} //~ addresses already have a method `stop`
    async fn quits(&mut self) -> Outcome { Outcome::Stop } //~ `Outcome` is not a reply
    async fn both(&mut self, reply: ReplyTo<u8>) -> u8 { 1 } //~ replies through its `ReplyTo`
    async fn twice(&mut self, a: ReplyTo<u8>, b: ReplyTo<u8>) {} //~ takes one `ReplyTo`
    async fn info(&self) -> String { String::new() } //~ `info` is a hook of every server
    async fn init(&mut self, size: usize) {} //~ `init` is a hook of every server

    #[cast]
    async fn returns(&mut self) -> u8 { 1 } //~ a cast has no reply: return nothing
    #[cast]
    async fn replies(&mut self, reply: ReplyTo<u8>) {} //~ a cast has no reply: remove `#[cast]`
    #[call]
    async fn stateless() {} //~ needs `&mut self`
    #[cast]
    #[call(version = 2)] //~ one `#[call]` or `#[cast]`
    async fn undecided(&mut self) {}
    #[call(name = "buy")] //~ expected `tag`, `version`, `message` or `local`
    async fn misspelt(&mut self) {}
    #[call(tag = buy)] //~ `tag = "name"`
    async fn unquoted(&mut self) {}
    #[call(tag = "")] //~ 1 to 64 bytes
    async fn empty(&mut self) {}
    #[call(version = 70000)] //~ at most 65535
    async fn late(&mut self) {}
    #[call(local, version = 2)] //~ no tag or version
    async fn versioned(&mut self) {}

    #[create]
    async fn opens(&mut self) -> Self { Shop } //~ a constructor has no `self`
    #[create]
    async fn forgets() {} //~ returns `Self` or `Result<Self, E>`
    #[create(local)] //~ cannot be `local`
    async fn here() -> Self { Shop }

    async fn buy(&mut self) {}
    #[call(tag = "buy")]
    async fn buy_again(&mut self) {} //~ `buy` already has the tag `buy` with version 1
}

#[derive(Wire)]
#[wire(name = "cart")] //~ takes `tag`, `version` and `reply`
pub struct Misspelt;
