//! gen_servers (actors) for tokio: a state, with typed calls and casts handled one at a time, locally or across nodes.
//!
//! ```
//! use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, System, Wire};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Say(String);
//!
//! impl Request for Say {
//!     type Reply = String;
//! }
//!
//! impl Wire for Say {
//!     const TAG: &'static str = "say"; // its name on the wire
//! }
//!
//! struct Echo;
//!
//! impl GenServer for Echo {
//!     fn routes(routes: &mut Routes<Self>) {
//!         routes.call::<Say>(); // the messages that other nodes may send
//!     }
//! }
//!
//! impl HandleCall<Say> for Echo {
//!     async fn call(&mut self, Say(text): Say, reply: ReplyTo<String>, _cx: &mut Cx<Self>) -> Outcome {
//!         reply.send(text)
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let system = System::local(); // or System::new(kernel, config), to talk to other nodes
//!     let echo = system.spawn("echo", Echo).await?;
//!     assert_eq!(echo.call(Say("hello".into())).await?, "hello");
//!
//!     let anywhere = system.addr::<Echo>(system.node(), "echo"); // any node, by name
//!     assert_eq!(anywhere.call(Say("hello".into())).await?, "hello");
//!     Ok(())
//! }
//! ```
//!
//! A server of another node is called the same way: give the system a kernel of the crate `netkernel`, or any other
//! [`Net`](netcore::Net), and name the node.
//!
//! ```
//! # use genserver::{Config, Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, System, Wire};
//! # use serde::{Deserialize, Serialize};
//! # #[derive(Serialize, Deserialize)] struct Say(String);
//! # impl Request for Say { type Reply = String; }
//! # impl Wire for Say { const TAG: &'static str = "say"; }
//! # struct Echo;
//! # impl GenServer for Echo { fn routes(routes: &mut Routes<Self>) { routes.call::<Say>(); } }
//! # impl HandleCall<Say> for Echo {
//! #     async fn call(&mut self, Say(text): Say, reply: ReplyTo<String>, _: &mut Cx<Self>) -> Outcome { reply.send(text) }
//! # }
//! # use std::{sync::Arc, time::Duration};
//! # use netkernel::{Cookie, Kernel, Net, NodeId, Noise};
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let cookie = Cookie::generate()?;
//! # let bind = |id| Ok::<_, Box<dyn std::error::Error>>(Kernel::bind(
//! #     netkernel::Config::builder(NodeId::new(id)?, Noise::new(&cookie)).listen("127.0.0.1:0".parse()?).build()?));
//! # let (ash, birch) = (bind("ash")?.await?, bind("birch")?.await?);
//! let here = System::new(Arc::new(ash.clone()), Config::default());
//! ash.serve(here.dispatch());
//! # let there = System::new(Arc::new(birch.clone()), Config::default());
//! # birch.serve(there.dispatch());
//! # there.spawn("echo", Echo).await?;
//! # let birch = birch.local();
//! ash.dial(&birch.address, Some(&birch.id), Duration::from_secs(5)).await?;
//!
//! let echo = here.addr::<Echo>(&birch.id, "echo");
//! assert_eq!(echo.call(Say("hello".into())).await?, "hello");
//! # Ok(())
//! # }
//! ```
//!
//! The programs in this crate's folder `examples` show deferred replies, a supervised pool, a stream that reconnects with backoff,
//! a monitor that reacts to a node's death, and message versioning.
//!
//! # Guarantees
//!
//! | | |
//! |---|---|
//! | ordering | FIFO per sender and server. A sender is a server, or a task that awaits each message before the next. Different senders, and replies, are unordered |
//! | handlers | one at a time, even across awaits. System messages ([`Info`], timers, task results) have priority |
//! | delivery | at most once, without retries. An accepted local cast is handled unless the server ends first. A remote cast is buffered while the mailbox is full, and its senders wait for credit. It is lost with the link, and is dropped and counted if the name is unregistered |
//! | a call | ends exactly once: by a reply, a [`CallError`], its deadline, or cancellation. [`CallError::executed`] reports whether it may have been executed |
//! | deadlines | 5 s, or the call's [`timeout`](Call::timeout), accurate to a millisecond. Calls from a handler or its tasks never outlast the call being handled |
//! | late replies | are dropped: a call accepts one reply, and call ids are never reused |
//! | cancellation | is visible to the handler ([`ReplyTo::cancelled`]). A call cancelled before its handler starts is not executed |
//! | cycles | a call that would wait for itself, across any number of nodes, is rejected as [`CallError::Cycle`]. So is a call to a server that waits for the caller's start or stop, such as its supervisor. Crossing calls (a calls b while b calls a) time out instead, and the log names both servers. Await such calls in [`Cx::spawn`] |
//! | mailboxes | bounded ([`Config::mailbox_messages`], [`Config::mailbox_bytes`]). A cast waits or is returned. A local call waits, and a remote one is [`Overloaded`](CallError::Overloaded) |
//! | panics | end only their own server, as [`Exit::Panicked`] |
//! | exits | a server has ended only when its tasks and streams are dropped, and a supervisor only when its children have ended. Restarts, monitors, names and [`ended`](LocalAddr::ended) wait for that |
//! | [shutdown](System::shutdown) | has one deadline for all servers. [`Stopped::Drained`] means that each accepted message was handled. Otherwise the result names the servers |
//! | restarts | are immediate, or follow a [`Backoff`], which blocks neither the supervisor nor independent siblings |
//! | [attached streams](Cx::attach_stream) | keep their order, are read only as fast as they are handled, and end with their server |
//! | monitors | fire exactly once. `NoConnection` means that the session was lost, not that the server ended |
//! | names | are unique per node, and are free when [`stop`](LocalAddr::stop) returns. During a supervisor's restart, callers get `NoProc` (not executed). [`System::wait_for`] waits for the name |
//!
//! # Handling errors
//!
//! Check [`executed`](CallError::executed) first. After `No`, a retry is safe. After `Maybe`, retry only idempotent requests.
//!
//! | | cause | action |
//! |---|---|---|
//! | `Timeout` | no reply in time; its [`Stage`] shows the progress | `Queued`: retry later. Otherwise check whether it was executed |
//! | `NoProc` | the name is unregistered, or the instance has ended | start it. If it is supervised, [wait for it](System::wait_for) locally, or retry remotely |
//! | `LinkDown` | the session was lost with the call in flight | check whether it was executed; the kernel reconnects automatically |
//! | `NodeDown` | the address belongs to an earlier incarnation of the node | get a new address |
//! | `NotConnected` | there is no link to the node | connect to it, or wait for it ([`Cx::watch_nodes`]) |
//! | `Overloaded` | the mailbox or the link's queue is full | back off and retry |
//! | `TooLarge` | over the limit of one message | send it by a [stream](Call::open) |
//! | `Encode` | `Serialize` failed | fix the message |
//! | `Decode` | the server lacks an appended variant, or its type rejects the value | upgrade the server. Its log has the cause |
//! | `Mismatch` | the two builds have different types for the message or its reply; shows both | give the new type a new version |
//! | `Reply` | executed, but the reply was too large, or could not be encoded or decoded | do not retry. Split the reply, or version it |
//! | `Unsupported` | no route for this tag and version | list it in `routes`, or send a supported version |
//! | `NoReply` | the handler dropped its `ReplyTo` | fix the server; the call may have been executed |
//! | `Exited` | the server exited first, with this reason | [wait for its restart](System::wait_for), and retry if idempotent |
//! | `Draining` | the server is shutting down | call another |
//! | `NotOwner` | another node owns the key | call that node |
//! | `Cycle` | the call would wait for itself; names the servers | answer from [`Cx::cast_when`], or cast |
//! | `Refused` | the node accepts nothing from this one | check ring and role |
//! | `NoStreams` | the node's release lacks byte streams | upgrade it, or send messages |
//!
//! # Coming from Erlang
//!
//! | Erlang/OTP | here |
//! |---|---|
//! | `gen_server:start_link({local, echo}, …)` | [`System::spawn`]`("echo", Echo)`; linked by a [`Supervisor`] |
//! | `init/1` | the value itself, and [`GenServer::init`] for setup that needs a running server |
//! | `handle_call/3`, `{reply, R, S}` | [`HandleCall<M>`](HandleCall), [`reply.send(r)`](ReplyTo::send) |
//! | `{noreply, S}` and `gen_server:reply/2` later | keep the [`ReplyTo`], [`Outcome::Continue`] |
//! | `handle_cast/2`, `handle_info/2` | [`HandleCast<M>`](HandleCast), [`GenServer::info`] |
//! | `{stop, normal, S}`, `{stop, Reason, S}` | [`Outcome::Stop`], [`Outcome::fail`] |
//! | `terminate/2` | [`GenServer::terminate`]; not after a panic |
//! | `gen_server:call(S, M, T)` | `s.call(m).timeout(t).await`: a failure is a value, never an exit |
//! | `gen_server:cast/2` | `s.cast(m).await`, which waits for capacity, or [`try_cast`](LocalAddr::try_cast) |
//! | `{Name, Node}`, a pid | [`System::addr`], [`LocalAddr::addr`]; both are [`Addr`], and can be sent |
//! | `multi_call`, `abcast` | [`System::multicall`] (a result for each node), [`System::abcast`] |
//! | `monitor/2`, `'DOWN'` | [`Cx::monitor`], [`Info::Down`] |
//! | `net_kernel:monitor_nodes/1` | [`Cx::watch_nodes`] |
//! | `send_after`, `timer:send_interval` | [`Cx::cast_after`], [`Cx::cast_every`] |
//! | `whereis/1`, `gproc:await/2` | [`System::whereis`], [`System::wait_for`] |
//! | `sys:suspend/1`, `process_info/1` | [`LocalAddr::pause`], [`LocalAddr::info`] |
//! | `supervisor`, its strategies and intensity | [`Supervisor`], [`Strategy`], [`Supervisor::intensity`] |
//! | links, `trap_exit`, selective receive, hot code loading | there are none: monitors and supervisors, deferred replies, versions of messages |
//!
//! # Coming from tokio
//!
//! | by hand | here |
//! |---|---|
//! | a task around `while let Some(message) = receiver.recv().await` | [`System::spawn`]: the task, its mailbox and its name |
//! | an enum of all messages | a type for each, with its own handler and its own reply |
//! | a `oneshot::Sender` in the message | [`ReplyTo`]; if it is dropped, the caller gets an error with the reason |
//! | `sender.send(m).await`, `sender.try_send(m)` | `s.cast(m).await`, [`s.try_cast(m)`](LocalAddr::try_cast) |
//! | `timeout(t, receiver).await` | `s.call(m).timeout(t).await`; 5 s by default |
//! | `select!` over timers and other work | [`Cx::cast_after`], [`Cx::cast_every`], [`Cx::cast_when`]: they come back as messages |
//! | `select!` over a stream or a channel | [`Cx::attach_stream`], [`Cx::attach_poll`] |
//! | a `Sender<M>`, whichever task receives | [`Recipient<M>`](Recipient), or [`ReplyRecipient<M>`](ReplyRecipient) for calls |
//! | a reconnection loop that sleeps | a [`Supervisor`] with a [`Backoff`] |
//! | the last sender is dropped, the task ends | a server runs until it stops or is [stopped](LocalAddr::stop); addresses keep nothing alive |
//! | `JoinHandle`, `JoinError` | [`LocalAddr::ended`], [`Cx::monitor`], a [`Supervisor`] that restarts it |
//! | `Arc<Mutex<State>>` | `&mut self`: one handler at a time, and no lock to hold across an await |
//! | a blocking call | `spawn_blocking` inside [`Cx::cast_when`] |
//!
//! # Coming from the original
//!
//! | Clusterluck for node.js | here |
//! |---|---|
//! | `new GenServer(kernel)`, `start(name)` | [`System::spawn`]; a taken name is [`StartError::AlreadyRegistered`] |
//! | `on("event", (data, from) => …)` | [`HandleCall`] or [`HandleCast`] for a type, listed in [`GenServer::routes`] |
//! | `call({node, id}, event, data, cb, timeout)` | [`System::addr`]`(…).call(message).timeout(…).await`; 5 s, not unlimited |
//! | `reply(from, data)` | [`ReplyTo::send`], once, checked by the compiler |
//! | `cast`, `abcast`, `multicall` | the same; one node's failure does not fail the others |
//! | `pause`, `resume`, `idle` | the same, of [`LocalAddr`] |
//! | `stop(force)` | [`LocalAddr::stop`]`(`[`Stop::graceful`]` or `[`Stop::Now`]`)` |
//! | a key's node from the ring, then a call to it | [`System::addrs_of_key`], by any [`Locate`] |
//! | streams of data | [`Call::open`] and [`ReplyTo::open`]: a [`ByteStream`] |
//!
//! # Observability
//!
//! [`System::servers`] lists each server's name, type, mailbox depth and capacity, message count, uptime, pause state, and
//! current handler with its duration ([`ServerInfo`]).
//!
//! A handler that exceeds [`Config::slow_handler`] causes a `tracing` warning with the server and message as fields, and another
//! when its duration has doubled. Another thread detects a blocking handler, at most half that time later. If all runtime threads
//! are blocked, the warning comes afterwards, without a name. Failed servers, undecodable messages and panicking tasks also cause
//! warnings.
//!
//! [`trace`] follows a request through all servers and nodes that it reaches.
//!
//! # Messages in JSON
//!
//! With the feature `json`, a caller without the Rust type, such as a shell, sends a message and reads its reply as serde's JSON.
//! A server needs only its [`routes`](GenServer::routes). Typed messages pay only in compile time.
//!
//! ```
//! # use genserver::{Cx, GenServer, HandleCall, JsonMessage, Outcome, ReplyTo, Request, Routes, System, Wire};
//! # use std::time::Duration;
//! # use serde::{Deserialize, Serialize};
//! # #[derive(Serialize, Deserialize)] struct Say(String);
//! # impl Request for Say { type Reply = String; }
//! # impl Wire for Say { const TAG: &'static str = "say"; }
//! # struct Echo;
//! # impl GenServer for Echo { fn routes(routes: &mut Routes<Self>) { routes.call::<Say>(); } }
//! # impl HandleCall<Say> for Echo {
//! #     async fn call(&mut self, Say(text): Say, reply: ReplyTo<String>, _: &mut Cx<Self>) -> Outcome { reply.send(text) }
//! # }
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let system = System::local();
//! # system.spawn("echo", Echo).await?;
//! let say = JsonMessage { tag: "say", version: None, text: r#""hello""# };
//! assert_eq!(system.call_json("echo", say, Duration::from_secs(5)).await?, r#""hello""#);
//! assert_eq!(system.messages("echo")?[0].shape.as_deref(), Some("string"));
//! # Ok(())
//! # }
//! ```
//!
//! # Servers in other languages
//!
//! A server written in another language, such as Python, has no Rust type. Address it as [`Foreign`], and wrap its messages in
//! [`InJson`]. This works by [`Addr`], by key, and everywhere else.
//!
//! ```
//! # use genserver::{Cx, GenServer, HandleCall, JsonFailure, JsonRequest, Outcome, ReplyTo, Routes};
//! # use serde::{Deserialize, Serialize};
//! # struct Elsewhere;
//! # impl GenServer for Elsewhere { fn routes(routes: &mut Routes<Self>) { routes.call::<JsonRequest>(); } }
//! # impl HandleCall<JsonRequest> for Elsewhere {
//! #     async fn call(&mut self, r: JsonRequest, reply: ReplyTo<Result<String, JsonFailure>>, _: &mut Cx<Self>) -> Outcome {
//! #         reply.send(Ok(r.text.replace('"', "").replace("Ada", "\"bonjour Ada\"")))
//! #     }
//! # }
//! use genserver::{Foreign, FromJson, InJson, Request, System, Wire};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Hello(String);
//! impl Request for Hello {
//!     type Reply = String;
//! }
//! impl Wire for Hello {
//!     const TAG: &'static str = "hello"; // the method's name there
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let config = netkernel::Config::builder("snake".parse()?, netkernel::Noise::new(&netkernel::Cookie::generate()?));
//! # let kernel = netkernel::Kernel::bind(config.build()?).await?;
//! # let system = System::new(std::sync::Arc::new(kernel.clone()), genserver::Config::default());
//! # kernel.serve(system.dispatch());
//! # system.spawn("greeter", Elsewhere).await?;
//! # let snake = system.node().clone();
//! let greeter = system.addr::<Foreign>(&snake, "greeter");
//! let FromJson(said) = greeter.call(InJson(Hello("Ada".into()))).await??;
//! assert_eq!(said, "bonjour Ada");
//! # Ok(())
//! # }
//! ```
//!
//! The first `?` is for the call, and the second for the server's [`JsonFailure`]. The foreign server receives every message
//! through a route for [`JsonRequest`]. Typed servers also accept `JsonRequest`s, and decode them as the type that their tag
//! names.
//!
//! # Limits
//!
//! This crate has no cluster-wide registry, groups or persistence. Two nodes may each have a server of the same name.
//!
//! A call directly from `block_on`, including the body of `#[tokio::main]`, pays two thread hops. A call from a
//! spawned task or a handler avoids them.
//!
//! # Parts
//!
//! - a server: [`GenServer`], [`HandleCall`], [`HandleCast`], [`Cx`], [`ReplyTo`], [`Outcome`], [`Exit`]
//! - its messages: [`Request`], [`Wire`], [`Routes`], [`signature`]
//! - addresses: [`LocalAddr`], [`Addr`], [`Recipient`], [`ReplyRecipient`], [`Pid`], [`Locate`]; futures: [`Call`], [`Cast`], [`Multicall`]
//! - bytes of any length: [`ByteStream`], from [`Call::open`] and [`ReplyTo::open`]
//! - servers that a higher layer places: [`Prepared`], [`Undecoded`], [`Spawn::on_end`], [`LocalAddr::reclaim`]
//! - one message for many servers of any types: [`Broadcast`]
//! - the runtime: [`System`], [`Config`], [`Spawn`], [`Supervisor`], [`Child`], [`Backoff`]
//! - monitoring: [`Info`], [`Down`], [`ServerInfo`]
//! - in JSON, with the feature `json`: [`System::call_json`], [`System::cast_json`], [`System::messages`]; between nodes
//!   [`InJson`], [`Foreign`], [`JsonRequest`], [`JsonCast`]

#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(hidden)]
pub mod __private;
mod address;
mod alarm;
pub mod attach;
mod broadcast;
pub mod cbor;
mod chain;
mod config;
mod context;
mod deadline;
mod envelope;
mod error;
mod exit;
mod introspect;
mod json;
mod key_search;
mod locate;
mod lock;
#[cfg(feature = "macros")]
pub mod macros;
mod mailbox;
mod message;
pub mod methods;
mod monitor;
mod padded;
mod pid;
mod process;
mod read_back;
mod registry;
mod relay;
mod remote;
mod reply;
mod resources;
mod rounds;
mod routes;
mod runloop;
#[cfg(feature = "schema")]
#[doc(hidden)]
pub mod schema;
mod scope;
mod seat;
mod server;
pub mod signature;
mod slot;
mod spawn;
mod stepped;
mod stream;
mod supervisor;
mod sync;
mod system;
mod taken;
#[cfg(feature = "test-util")]
pub mod testing;
mod timer;
pub mod trace;
mod unsealed;

// Only for the feature that it enables there.
#[cfg(feature = "test-util")]
use netkernel as _;

pub use address::{Addr, Call, Cast, LocalAddr, Multicall, Recipient, ReplyRecipient};
pub use attach::Attachment;
pub use broadcast::Broadcast;
pub use chain::{Callers, Path};
pub use config::Config;
pub use context::Cx;
pub use error::{CallError, CastError, CastFailure, Stage, StartError};
pub use exit::{Ended, Exit, Stop};
pub use introspect::{Handling, ServerInfo, short_name};
#[cfg(feature = "json")]
pub use json::{Foreign, FromJson, InJson};
pub use json::{JsonCast, JsonError, JsonFailure, JsonMessage, JsonRequest, MessageInfo};
pub use locate::{Locate, Located};
pub use message::{Outcome, Request, Wire};
pub use monitor::{Down, DownReason, Info, MonitorRef, Watch};
pub use netcore::{ByteStream, Executed, Incarnation, NameError, NodeId, ServerName, StreamError};
pub use pid::Pid;
pub use read_back::ReadBack;
pub use relay::{Prepared, Undecoded};
pub use reply::ReplyTo;
pub use resources::Resources;
pub use routes::Routes;
pub use scope::remaining;
pub use server::{DefaultOrCreate, GenServer, HandleCall, HandleCast, HandleCreate, InitError};
pub use spawn::Spawn;
pub use stepped::{Stepped, SteppedReply, Tagged};
pub use supervisor::{
    Backoff, Child, ChildInfo, Children, Restart, StartChild, StopChild, StopNamedChild, Strategy, Supervisor,
};
pub use system::{Stopped, System};
pub use timer::Timer;

// The other types of the API, for a program that has no dependency on their crates.
pub use bytes;
pub use netcore;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
