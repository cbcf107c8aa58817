//! Vector clocks, dots and dotted version vector sets: causality without I/O.
//!
//! When two machines change the same value, either one change had seen the other and replaces it, or they are concurrent and
//! must be reconciled. Wall clocks cannot distinguish these cases. A vector clock can, because it counts the known changes of
//! each actor:
//!
//! ```
//! let mut here = vclock::VClock::new();
//! here.increment("ash")?;
//! let mut there = here.clone();
//! there.increment("birch")?;
//! assert!(here < there); // `there` has seen all events of `here`, and more
//! # Ok::<(), vclock::CounterOverflow>(())
//! ```
//!
//! # The four outcomes
//!
//! ```text
//!          {a:1}             {a:2}                    {a:3, b:2}
//! a ─────────●─────────────────●───────────────────────────●─────▶
//!             ╲                                           ╱
//! b ───────────●────────────────────────●────────────────╱───────▶
//!          {a:1, b:1}               {a:1, b:2}
//! ```
//!
//! ```
//! use vclock::{Causality, VClock};
//!
//! let clock = |counts: &[(char, u64)]| counts.iter().copied().collect::<VClock<char>>();
//! let (start, left) = (clock(&[('a', 1)]), clock(&[('a', 2)]));
//! let (right, joined) = (clock(&[('a', 1), ('b', 2)]), clock(&[('a', 3), ('b', 2)]));
//!
//! assert_eq!(start.compare(&right), Causality::Before); // the right one replaces it
//! assert_eq!(joined.compare(&left), Causality::After); // it replaces the left one
//! assert_eq!(left.compare(&right), Causality::Concurrent); // a conflict: keep both
//! assert_eq!(left.compare(&left.clone()), Causality::Equal); // the same history
//! ```
//!
//! # Choosing a type
//!
//! | task | type |
//! |---|---|
//! | compare and merge histories | [`VClock`] |
//! | track messages that arrive out of order | [`CausalContext`] |
//! | keep all concurrent values of a replicated key | [`DvvSet`] |
//! | prune short-lived actors by age | [`StampedVClock`] |
//! | order events for display, or break ties between concurrent writes | [`HlcClock`] |
//!
//! With one clock per value, two concurrent writes through the same node look ordered, unless each client is an actor.
//! [`DvvSet`] needs only one actor per node, because it tags each value with the [`Dot`] of its write. An [`Hlc`] is a single
//! timestamp. It orders an effect after its cause, but cannot detect concurrency.
//!
//! An actor is a writer whose counter never decreases. Use the node as the actor, or its incarnation if it has no disk. Never
//! reuse an actor after restoring a backup. A few stable actors keep clocks small.
//!
//! # Browsers and phones
//!
//! Do not make a tab or a session an actor. Give it the values of a [`DvvSet`] and the [token](VClock::to_token) of its context.
//! It returns the token with its edit, and the server writes as itself. The clock has one entry for each server, however many
//! clients come and go. Nothing needs trimming, and no concurrent edit is lost:
//!
//! ```
//! use vclock::{DvvSet, VClock};
//!
//! let server = 1_u64;
//! let mut note = DvvSet::new();
//! let offline = note.context().to_token();
//! for _client in 0..1_000 {
//!     let token = note.context().to_token();
//!     note.write(&VClock::from_token(&token)?, "online edit", server)?;
//! }
//! note.write(&VClock::from_token(&offline)?, "offline edit", server)?;
//! assert_eq!(note.values().collect::<Vec<_>>(), [&"online edit", &"offline edit"]);
//! assert_eq!(note.context().len(), 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Limit an untrusted token to known events with [`meet`](VClock::meet). To send whole clocks or sets through JavaScript, use
//! the module `json`.
//!
//! The crate builds for `wasm32-unknown-unknown`, with every feature but `proptest`. CI runs that build in node.js, and checks
//! that its results equal the native ones.
//!
//! # What trimming costs
//!
//! An entry dropped by [`StampedVClock::trim`] is indistinguishable from one that never existed. Trimming the newer clock makes
//! related clocks look concurrent, which causes an unnecessary reconciliation:
//!
//! ```
//! # use vclock::{Causality, StampedVClock, TrimPolicy};
//! # use std::time::Duration;
//! let policy = TrimPolicy { min_entries: 1, max_entries: 1, young: Duration::ZERO, ..Default::default() };
//! let mut older = StampedVClock::new();
//! older.increment_at("retired", 1)?;
//! older.increment_at("ash", 2)?;
//! let mut newer = older.clone();
//! newer.increment_at("ash", 3)?;
//! assert!(newer > older);
//! let dropped = newer.trim(4, &policy);
//! assert_eq!(dropped.iter().next().map(|entry| entry.actor), Some("retired"));
//! assert_eq!(newer.clock().compare(older.clock()), Causality::Concurrent); // false concurrency
//! # Ok::<(), vclock::CounterOverflow>(())
//! ```
//!
//! Trimming the stored clock makes a concurrent write appear to supersede the dropped one, which loses a write:
//!
//! ```
//! # use vclock::{Dot, StampedVClock, TrimPolicy};
//! # use std::time::Duration;
//! # let policy = TrimPolicy { min_entries: 1, max_entries: 1, young: Duration::ZERO, ..Default::default() };
//! let mut stored = StampedVClock::new();
//! stored.increment_at("ash", 2)?;
//! let mut incoming = stored.clone(); // read before the other write arrives
//! stored.witness_at(Dot::new("retired", 1).expect("not 0"), 1);
//! incoming.increment_at("birch", 3)?;
//! assert!(stored.clock().is_concurrent(incoming.clock()));
//! let dropped = stored.trim(4, &policy);
//! assert_eq!(dropped.len(), 1);
//! assert!(incoming > stored); // a hidden conflict: the write of "retired" would be overwritten
//! # Ok::<(), vclock::CounterOverflow>(())
//! ```
//!
//! Prefer one stable actor per node, and [`retire`](VClock::retire) it when the node is gone. Wait until every clock has seen
//! the actor's last event: retiring earlier hides conflicts, or resurrects values in a [`DvvSet`]. Until all clocks have
//! retired the actor, they may show false concurrency. Afterwards they compare as before.
//!
//! # Serialisation
//!
//! `to_bytes` is stable and canonical: equal clocks give equal bytes, so you can hash and compare the bytes. `from_bytes`
//! accepts only canonical input, reports the faulty entry, and allocates a small multiple of the input size. For untrusted
//! input, `from_bytes_within` also limits the number of entries. It does not limit their [counts](VClock). Implement
//! [`ActorCodec`] for your own actor types. The feature `serde` encodes plain sequences in any format, with the same
//! validation. JavaScript rounds the large numbers of that form, so use the feature `json` for it.
//!
//! ```
//! use vclock::{DecodeError, VClock};
//!
//! let clock: VClock<String> = [("birch".to_owned(), 2), ("ash".to_owned(), 7)].into_iter().collect();
//! let bytes = clock.to_bytes();
//! assert_eq!(bytes, b"\x01\x02\x03ash\x07\x05birch\x02");
//! assert_eq!(VClock::from_bytes(&bytes), Ok(clock));
//! assert_eq!(VClock::<String>::from_bytes(&bytes[..8]), Err(DecodeError::Truncated { entry: 1 }));
//! ```
//!
//! # Migrating from node.js
//!
//! The node.js library's `VectorClock` corresponds to [`StampedVClock`]:
//!
//! | node.js | Rust |
//! |---|---|
//! | `increment(node)` | [`increment_at(actor, now_us)`](StampedVClock::increment_at): takes the time as an argument, and rejects overflow |
//! | `insert(node)` | not needed: an actor without events has no entry |
//! | `update(node, count, time)` | [`witness_at(dot, now_us)`](StampedVClock::witness_at): never lowers a count |
//! | `remove(node)` | [`retire(&actor)`](StampedVClock::retire) |
//! | `getCount`, `has` | [`get(&actor)`](StampedVClock::get), 0 for none |
//! | `get`, `getInsert`, `getTimestamp` | [`seen(&actor)`](StampedVClock::seen) |
//! | `merge`, `descends`, `equals` | [`merge`](StampedVClock::merge), `>=`, `==` (comparisons ignore timestamps) |
//! | `trim(threshold, { lowerBound, youngBound, upperBound, oldBound })` | [`trim(now_us, &policy)`](StampedVClock::trim), which returns the dropped entries |
//! | `nodes`, `size`, `toJSON` | [`iter`](StampedVClock::iter), [`len`](StampedVClock::len), feature `json` |
//!
//! # Scope
//!
//! This crate reads no clock, uses no randomness and performs no I/O. It is `no_std`, needs `alloc` and pointer-sized atomics
//! for `Arc`, and has no default dependencies. Two writers that share an actor go undetected, unless a [`DvvSet`] receives both
//! their values. The crate merges histories. The application merges *values*.
//!
//! # Features
//!
//! - `serde`: serialisation of [`VClock`], [`StampedVClock`], [`Seen`], [`CausalContext`], [`DvvSet`], [`Dot`], [`DotRange`],
//!   [`Hlc`] and [`TrimPolicy`]. Decoding rejects non-canonical input
//! - `json`: the module `json`, a form with named fields and string ids
//! - `uuid`: [`ActorCodec`] for `Uuid`, which gives its clocks bytes and tokens
//! - `proptest`: the module `strategies` and the merge laws, for testing types that contain clocks

#![no_std]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(not(target_has_atomic = "ptr"))]
compile_error!(
    "this target has no pointer-sized atomics, so no `Arc`, with which clones of clocks share entries"
);

extern crate alloc;

mod causality;
mod clock;
mod codec;
mod context;
mod dot;
mod dvv;
mod entries;
mod hlc;
#[cfg(feature = "json")]
pub mod json;
#[cfg(feature = "serde")]
mod serde;
mod stamped;
#[cfg(feature = "proptest")]
pub mod strategies;
mod trim;

pub use causality::Causality;
pub use clock::{Iter, VClock};
pub use codec::{ActorCodec, DecodeError, Input, Malformed, write_number, write_wide};
pub use context::CausalContext;
pub use dot::{CounterOverflow, Dot, DotRange};
pub use dvv::{DotReused, DvvSet, PartsError, Values, WriteError};
pub use hlc::{Hlc, HlcClock, HlcOverflow, Observed};
pub use stamped::{Seen, StampedVClock};
pub use trim::{TrimPolicy, Trimmed, TrimmedEntry};

/// The README's examples, compiled.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
