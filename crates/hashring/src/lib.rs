//! A consistent hash ring, which maps each key to an owner and further replicas.
//!
//! ```
//! use hashring::{NodeSpec, Op, Ring};
//!
//! let mut ring = Ring::from_nodes(["ash", "birch", "cedar"])?;
//! let owner = *ring.owner("user:42").expect("the ring has nodes");
//! let copies: Vec<&&str> = ring.replicas("user:42", 2).collect();
//! assert_eq!(*copies[0], owner);
//!
//! // Plan a new node of double weight. Keys move only to that node.
//! let newcomer = NodeSpec::new("douglas").weight(2);
//! let plan = ring.plan(&[Op::Insert(newcomer.clone())])?;
//! assert!(plan.moves().all(|step| step.to == Some(&"douglas")));
//! println!("{} of all keys would move", plan.moved());
//!
//! ring.insert(newcomer)?;
//! let now = *ring.owner("user:42").expect("the ring has nodes");
//! assert!(now == owner || now == "douglas");
//! # Ok::<(), hashring::RingError>(())
//! ```
//!
//! Start with [`Ring`]. It has relative weights, and can also place keys like libmemcached, nginx, Redis Cluster or Kafka. It
//! dereferences to [`HashRing`], which has the remaining methods. [`HashRing::filter`] skips nodes that are down.
//! All of them take strings, bytes and integers as [keys](RingKey).
//!
//! # How it works
//!
//! Keys are hashed to *tokens*, which are positions on a ring of size 2^64. Each node has *points* (virtual nodes) on the same
//! ring, placed by hashing its id. A node has 160 by default, which is *weight* 1 in a `Ring` and 160 in a `HashRing`. A key
//! belongs to the first point clockwise from its token, and its replicas are the next distinct nodes:
//!
//! ```text
//!          token of a key
//!                ↓
//!  ──birch────────────cedar──ash──cedar────birch──ash──→   and round again
//!                       ↑     ↑             ↑
//!                     owner  2nd           3rd copy (cedar has one already)
//! ```
//!
//! A new node takes only the ranges before its own points, and a departing node's ranges go to their successors. No keys move
//! between other nodes. Positions depend only on ids, weights and the seed, not on insertion order. The layout is stable across
//! versions, machines and builds. [`layout_v1`] specifies it, and golden files from a second implementation pin it.
//! [`HashRing::fingerprint`] compares two rings in 32 bytes.
//!
//! # When not to use a ring
//!
//! - If nodes are numbered 0 to n − 1 and only the last one changes, *jump hash* needs no memory.
//! - For up to a dozen nodes and rare lookups, *rendezvous hashing* is simpler and equally fair.
//! - For balance within a few percent, or lookups with a single memory access, build a [`PartitionTable`]. It moves slightly
//!   more keys on a change. Its most loaded node stays within the bound that you choose. On a ring, that
//!   node's excess grows with the number of nodes, and [`HashRing::balance`] reports it.
//! - If an attacker can choose keys to overload one node, see [`Builder::seed`].
//!
//! # Performance
//!
//! The table gives costs for n nodes and p points. The guide's page of benchmarks has times beside other crates, and
//! `cargo xtask bench hashring` measures them on your machine.
//!
//! | | steps | allocates |
//! |---|---|---|
//! | [`owner`](HashRing::owner) | the hash, and two cache lines | nothing |
//! | [`owners_batch`](HashRing::owners_batch) | the same without the hash, per token | nothing |
//! | [`replicas`](HashRing::replicas)`(key, 3)` | plus three points, seldom more | nothing¹ |
//! | [`replica_set`](HashRing::replica_set) of 3 in 12 zones | plus two walks until there are enough zones | nothing¹ ² |
//! | [`owner_bounded_of`](HashRing::owner_bounded_of) | plus a walk until a node has capacity | nothing¹ |
//! | [`owner_bounded`](HashRing::owner_bounded) | plus n loads | nothing¹ |
//! | [`PartitionTable::owner`] | the hash, one load | nothing |
//! | [`get`](HashRing::get), [`contains`](HashRing::contains), [`weight_of`](HashRing::weight_of), [`zone_of`](HashRing::zone_of) | log n | nothing |
//! | [`nodes`](HashRing::nodes), [`members`](HashRing::members), [`points`](HashRing::points), [`points_from`](HashRing::points_from) | one for each | nothing |
//! | `==`, [`fingerprint`](HashRing::fingerprint) | n | nothing |
//! | [`ownership`](HashRing::ownership) | p | nothing |
//! | [`balance`](HashRing::balance), [`ownerships`](HashRing::ownerships) | p | 16 bytes a node |
//! | [`ranges_of`](HashRing::ranges_of), [`successors`](HashRing::successors), [`predecessors`](HashRing::predecessors) | p | the list, a byte a node |
//! | clone | one reference count | nothing |
//! | [`insert`](HashRing::insert), [`set_weight`](HashRing::set_weight), [`remove`](HashRing::remove) | moves the points after those that change; a removal looks at n nodes | for the points that change |
//! | the same while a clone shares the ring | also copies p points | a copy |
//! | [`from_nodes`](HashRing::from_nodes), [`union`](HashRing::union), [`merge`](HashRing::merge), [`restore`](Builder::restore) | n log n, and p | 30 bytes a point, 14 of which the ring keeps |
//! | [`partition_table`](HashRing::partition_table)`(16, …)` | p and 2^16 | the table, and temporarily 4 bytes a point |
//! | [`diff`](HashRing::diff) | changed points × log p, or p | the list |
//! | [`diff_replicas`](HashRing::diff_replicas), [`sharing_zones`](Plan::sharing_zones) | p placements in either ring | the list, none |
//! | [`plan`](HashRing::plan) of a node, with both balances | p | the ring after it, and the list |
//!
//! ¹ One bit per node if it walks over 32 points. ² A list if there are over 16 replicas or zones.
//!
//! A ring uses 12 bytes per point, about 2 more for its index, and its nodes. A partition table adds
//! 4 bytes per partition. In another system's layout, each change rebuilds the ring.
//!
//! # Migrating from node.js
//!
//! The node.js library calls the default weight `rfactor`, and the number of replicas besides the owner `pfactor`. `insert`,
//! `remove`, `get`, `nodes` and `weights` keep their names.
//!
//! | node.js | Rust |
//! |---|---|
//! | `new CHash(rfactor, pfactor)` | `HashRing::builder().default_weight(rfactor).build()` |
//! | `update(node, weight)` | [`set_weight`](HashRing::set_weight) |
//! | `find(key)` | [`owner`](HashRing::owner) |
//! | `rangeNext(key, n)`, `rangePrev(key, n)` | [`replicas`](HashRing::replicas), [`replicas_back`](HashRing::replicas_back) |
//! | `next(node)`, `prev(node)` | [`successors`](HashRing::successors), [`predecessors`](HashRing::predecessors) |
//! | `merge`, `intersect` | [`union`](HashRing::union), [`intersection`](HashRing::intersection); to combine changes, [`merge`](HashRing::merge) |
//! | `size`, `numberNodes`, `isDefined` | [`point_count`](HashRing::point_count), [`len`](HashRing::len), [`contains`](HashRing::contains) |
//! | `begin`, `end`, `iterator` | [`points`](HashRing::points), [`points_from`](HashRing::points_from), also backwards |
//! | `equals`, `toJSON`, `fromJSON` | `==` or [`fingerprint`](HashRing::fingerprint), [`Snapshot`] |
//!
//! # Module map
//!
//! - rings: [`Ring`], [`HashRing`], [`Builder`], [`NodeSpec`], [`RingNode`], [`RingKey`], [`Zone`], [`Member`], [`Change`], [`RingError`]
//! - replica placement: [`Replicas`], [`Placement`] over zones, [`LoadFactor`] for bounded loads, [`PartitionTable`]
//! - other systems' layouts: the constructors of [`Ring`], and [`KeyHasher`]
//! - down nodes: [`FilteredRing`]
//! - the ring itself: [`Token`], [`Point`], [`TokenRange`], [`Fraction`], [`Balance`], [`Fingerprint`]
//! - rebalancing: [`Op`], [`Plan`], [`RangeMove`], [`ReplicaMove`], [`Transition`]
//! - serialisation: [`Snapshot`]
//!
//! # Features
//!
//! The crate is `no_std` with `alloc`, and has no unsafe code.
//! It builds for `wasm32-unknown-unknown`. CI runs that build in node.js, and checks that it places keys as the native one does.
//! No feature is enabled by default.
//!
//! | feature | adds |
//! |---|---|
//! | `ketama` | `Ring::ketama` and `KeyHasher::KETAMA` |
//! | `nginx` | `Ring::nginx` and `KeyHasher::CRC32` |
//! | `redis` | `KeyHasher::REDIS` |
//! | `kafka` | `KeyHasher::KAFKA` and `KeyHasher::CRC32` |
//! | `serde` | `Serialize` and `Deserialize` for [`Snapshot`], [`NodeSpec`], [`Zone`], [`Token`] and [`Fingerprint`] |
//! | `std` | a faster CRC-32, by CPU detection. Only this feature needs the standard library |

#![no_std]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;

mod address;
mod balance;
mod batch;
mod builder;
mod cells;
mod copies;
mod diff;
mod error;
mod facade;
mod filter;
mod fleet;
mod hasher;
mod index;
mod key;
mod layout;
mod members;
mod node;
mod placement;
mod plan;
mod points;
mod range;
mod replicas;
mod ring;
mod sets;
mod slots;
mod snapshot;
mod splice;
mod table;
mod walk;

#[doc = include_str!("../docs/layout-v1.md")]
pub mod layout_v1 {}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}

pub use address::AddressId;
pub use balance::{Balance, Fraction};
pub use builder::Builder;
pub use diff::{RangeMove, ReplicaMove};
pub use error::RingError;
pub use facade::{AsRingId, IntoNodeSpec, Ring};
pub use filter::FilteredRing;
pub use hasher::KeyHasher;
pub use key::RingKey;
pub use layout::{Fingerprint, LAYOUT_VERSION, Token};
pub use members::Member;
pub use node::{ID_BYTES_MAX, NodeSpec, RingNode, ZONE_BYTES_MAX, Zone};
pub use placement::{LoadFactor, Placement, ReplicaSet};
pub use plan::{NodeMove, Op, Owners, Plan, Transition};
pub use range::TokenRange;
pub use replicas::Replicas;
pub use ring::{Change, HashRing, NODES_MAX, POINTS_MAX, WEIGHT_DEFAULT, WEIGHT_MAX};
pub use sets::CombineError;
pub use snapshot::{DecodeError, FromRingId, RestoreError, Snapshot};
pub use table::{PartitionMove, PartitionTable, TABLE_BITS_MAX};
pub use walk::Point;
