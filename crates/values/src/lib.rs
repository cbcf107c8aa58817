//! How Clusterluck encodes the values of a program, and checks that another build reads them unchanged.
//!
//! A value is any type with serde's traits. `genserver` sends values with this crate, and `durable` stores them with it. A program
//! needs it only to build such a layer. This page is for maintainers; users read the guide's page "Values".
//!
//! ```
//! use serde::{Deserialize, Serialize};
//! use values::body::{self, Purpose};
//! use values::signature::read::{self, Role};
//! use values::signature::{of_body, of_type};
//!
//! #[derive(Serialize, Deserialize)]
//! struct Deposit { cents: u32 }
//! // Two later builds.
//! #[derive(Serialize, Deserialize)]
//! struct Wider { cents: i64 }
//! #[derive(Serialize, Deserialize)]
//! struct Renamed { #[serde(default)] amount: u32 }
//!
//! let (deposit, mut bytes) = (Deposit { cents: 90 }, Vec::new());
//! let shape = body::append(&mut bytes, &deposit, |_, _| false, Purpose::Send, None)?;
//! let signature = of_body(&deposit, &bytes, shape, of_type::<Deposit>)?;
//! assert_eq!(bytes, [90]); // as an `i64`, postcard would read 45
//!
//! assert!(read::value(&bytes, &signature, Role::Message).is_ok_and(|Wider { cents }| cents == 90));
//! assert!(read::value::<Renamed>(&bytes, &signature, Role::Message).is_err());
//! # Ok::<(), values::cbor::Error>(())
//! ```
//!
//! # The two encodings
//!
//! | | postcard | [CBOR](cbor) |
//! |---|---|---|
//! | has | only the data | the names of fields and variants too |
//! | cannot carry | `Decimal`, `serde_json::Value`, flattened, tagged and untagged parts, skipped fields | |
//! | is used for | messages, replies and the values of tables | stored values, and the messages that postcard cannot carry |
//!
//! No trait says which types postcard cannot carry. So [`body`] writes postcard, reads it back, and takes CBOR if the result differs.
//!
//! CBOR has two [forms](cbor::Form). Ids and addresses are texts in the readable one, and bytes in the compact one. A text that is no
//! string, such as an id within an untagged enum, has a *mark*, so that a `String` variant cannot take it unnoticed.
//!
//! # Signatures
//!
//! A [signature] describes a value or a type without data: its scalars, and the names of its fields and variants. One travels beside each
//! message, and is stored beside each value in postcard. If the reader's type agrees with it, the reader takes the bytes as they are.
//! Otherwise it converts them to CBOR by the signature, and reads them by their names.
//!
//! # What is checked when
//!
//! | when | check | failure | module |
//! |---|---|---|---|
//! | a store or a table is opened | the dependencies behave as assumed | it stays closed | [`assumptions`] |
//! | a message is sent | it reads back, as the same variants. Of the values with the same fields and variants, only the first is read | it gets names, or is rejected | [`body`] |
//! | a value is stored | the same, for every value | it gets the other form, or its turn fails | `stored::forms` |
//! | a call arrives | its caller's type can read every reply | the handler does not run | [`signature::reply`] |
//! | a message or a reply is read | no field is dropped, no number is rounded, and no variant takes another's value | a [mismatch](signature::Mismatch) | [`signature::read`] |
//! | a stored value is read | no number is rounded, and no variant takes another's value | the value is unreadable, and stays stored | [`cbor`] |
//! | a handler with `&self` has run | the state is unchanged, unless it is [immutable](signature::is_immutable) | the change is stored | [`signature`] |
//! | a missing field is filled by its default | the default is the same next time | the value is stored at once | `stored::defaults` |
//! | it is changed | the fields of other builds stay with their structs | its turn fails | `stored::unknown` |
//! | a node starts | its types read what the store's earlier types have written | it takes no turn | `stored::edits` |
//! | a key is looked up or scanned | its type writes it as it was stored, and sorts it so | an error | `keys` |
//! | a person or another language sends JSON | no number is rounded, and no field is unknown or repeated | it is rejected | `json` |
//!
//! # Rules for a change
//!
//! **Add no inference.** serde hides much of a type, and this crate infers some of that from names and errors. The guide lists what it
//! cannot see, and those limits are accepted. A new case gets a declaration by the user, or a plain error.
//!
//! **Compare values first.** Most checks encode a value, read it, and compare the two with [`cbor::same_items`]. Only a reader that lacks
//! `Serialize`, or a writer that lacks `Deserialize`, needs more.
//!
//! **Stored bytes depend only on the value and its type.** They never depend on where the sources lie. Whatever is assumed
//! of another crate stands in [`assumptions`], with its test.
//!
//! **Compile a rule once.** A generic function is compiled for each type of a program. So it only puts its value behind a trait of
//! `erased.rs`, unless each message passes through it.
//!
//! **Two deserialisers probe types.** The one in `signature` has no data, and finds what a type asks for. The one in `keys` reads a
//! stored key, and notes where each part lies.
//!
//! `docs/design.md` of this crate has the reasons for these designs. [`hash`], [`memo`] and [`varint`] are small tools that `genserver` shares.
//!
//! # Features
//!
//! | feature | modules |
//! |---|---|
//! | `json` | `json`, and `signature::shape_of` |
//! | `stored` | `stored` and `keys` too |

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod assumptions;
pub mod body;
pub mod cbor;
mod erased;
pub mod hash;
#[cfg(feature = "json")]
pub mod json;
#[cfg(feature = "stored")]
pub mod keys;
mod learned;
pub mod memo;
#[cfg(test)]
mod samples;
pub mod signature;
#[cfg(feature = "stored")]
pub mod stored;
pub mod varint;
