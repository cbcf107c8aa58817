//! The macros and their documentation.

/// Implements [`Wire`](genserver::Wire): the tag and version of a state, a message or a stored value.
///
/// ```
/// use clusterluck::prelude::*;
///
/// #[derive(Serialize, Deserialize, Wire)]
/// struct ShoppingCart(Vec<String>);
/// assert_eq!((ShoppingCart::TAG, ShoppingCart::VERSION), ("shopping_cart", 1));
///
/// #[derive(Serialize, Deserialize, Wire)]
/// #[wire(tag = "shopping_cart", version = 2)]
/// struct Basket(Vec<(String, u32)>);
/// ```
///
/// | option of `#[wire(…)]` | default | meaning |
/// |---|---|---|
/// | `tag = "name"` | the type's name in snake case | its name on the wire and on disk. **Set it before you rename a type** |
/// | `version = 2` | 1 | raise it when fields are added, removed or reordered |
/// | `reply = T` | | also implements [`Request`](genserver::Request), for a handler that is written by hand |
///
/// Any type that survives serde_json works, with all of serde's attributes.
pub use ::macros::Wire;
/// Turns the methods of an `impl` block into a gen_server, with typed methods on its addresses.
///
/// ```
/// use clusterluck::prelude::*;
///
/// #[derive(Default, Serialize, Deserialize, Wire)] // only a keyed or durable server needs these three
/// struct Counter {
///     total: u64,
/// }
///
/// #[clusterluck::server]
/// impl Counter {
///     /// Adds to the total, and returns it.
///     async fn add(&mut self, n: u64) -> u64 {
///         self.total += n;
///         self.total
///     }
///
///     #[cast]
///     async fn reset(&mut self) {
///         self.total = 0;
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let cluster = Cluster::builder("ash").cookie(Cookie::generate()?).start().await?;
/// let counters = cluster.spawn_keyed("counters", |_key: &str| Counter::default())?;
/// counters.key("ada").reset().await?;
/// assert_eq!(counters.key("ada").add(2).await?, 2);
/// # Ok(())
/// # }
/// ```
///
/// # Methods
///
/// **Every method in the block that takes `self` is a message, which other nodes may send.** Put helper methods in another `impl`
/// block. Constants, and functions without `self` or `#[create]`, stay as they are. A method may omit `async`.
///
/// | a method with | is |
/// |---|---|
/// | a return value, or none | a call. The value is its reply, also if it is an `Err` |
/// | `#[cast]` | a cast. It returns nothing or an [`Outcome`](genserver::Outcome) |
/// | an argument `reply: ReplyTo<T>` | a call that replies through it, now or later. It returns nothing or an `Outcome` |
/// | an argument `cx: &mut Cx<Self>` or `&Cx<Self>` | given the server's [context](genserver::Cx) |
/// | `#[create]`, and no `self` | the constructor of a durable server. It returns `Self` or `Result<Self, E>`, and its reply has `()` in place of `Self` |
///
/// | option of `#[call(…)]` and `#[cast(…)]` | default | meaning |
/// |---|---|---|
/// | `tag = "name"` | the method's name | its name on the wire, which then survives renaming the method |
/// | `version = 2` | 1 | raise it when the arguments or the reply change. Keep the old method, with the same tag |
/// | `message = Name` | `CounterAdd` | the name of the generated message type |
/// | `local` | | only a `LocalAddr` can send it, so its arguments and reply need no serde |
///
/// These names are hooks of [`GenServer`](genserver::GenServer). `cx`, `exit` and the return types may be omitted:
///
/// | hook | runs |
/// |---|---|
/// | `async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError>` | before the first message |
/// | `async fn info(&mut self, info: Info, cx: &mut Cx<Self>) -> Outcome` | when a monitor fires |
/// | `async fn terminate(self, exit: Exit)` | after the last message |
/// | `fn routes(routes: &mut Routes<Self>)` | at the start, to add routes of handlers that are written by hand |
///
/// # What it generates
///
/// - A struct for each message, such as `CounterAdd { n }`, as visible as its method. Pass it to timers, reminders and groups. It is
///   `Clone` if its fields are, and its `Debug` omits them. `#[serde(…)]` on an argument applies to its field.
/// - `Wire`, `Request`, `HandleCall`, `HandleCast` and `GenServer`, as you would write them by hand.
/// - The trait `CounterMethods`, with the methods and their doc comments, for every kind of [address](crate::address). Import it to
///   use them in another module.
///
/// The server's type cannot be generic. A message cannot have the name of a method of addresses, such as `stop` or `key`.
///
/// # JSON
///
/// The command line and Python send arguments as JSON. Unknown names are rejected.
///
/// | arguments | accepted |
/// |---|---|
/// | none | `null`, `{}`, `[]` |
/// | one, `n` | `{"n": 2}`, `2`, `[2]` |
/// | several | `{"to": "bob", "cents": 5}`, `["bob", 5]`. By name, an `Option` may be omitted |
///
/// With one argument, the first form that fits is taken, in this order: an object whose only key is the argument's name, the bare
/// value, an array of one value.
pub use ::macros::server;
