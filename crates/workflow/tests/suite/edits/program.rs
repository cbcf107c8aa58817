//! One program in two builds, which differ only in the type of their values.

use std::sync::Arc;
use std::time::Duration;

use durable::macros::Wire;
use durable::names::EventStream;
use durable::{AsStored, DurableAddr, DurableCx, Kind, Map, Store, Stream};
use genserver::Cx;
use serde::{Deserialize, Serialize};
use workflow::names::Signal;
use workflow::{Failure, Run, Workflow, Workflows};

use super::places::Place;
use super::types::{Carrier, Case};
use crate::builds::Build;

macro_rules! program {
    ($name:ident, $build:literal, $kinds:expr) => {
        pub(super) mod $name {
            use super::*;

            pub(in crate::edits) type Item = Carrier<$build>;

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(in crate::edits) struct Desk {
                changes: u32,
                items: Vec<Item>,
                indexed: Option<usize>,
                rows: Map<u8, Item>,
                keys: Map<AsStored<Item>, u8>,
            }

            #[durable::macros::server]
            impl Desk {
                pub(in crate::edits) async fn take(&mut self, key: String, item: Item) {
                    see(&key, &item);
                }

                #[cast]
                pub(in crate::edits) async fn post(&mut self, key: String, item: Item) {
                    if $build == READER {
                        see(&key, &item);
                    }
                }

                pub(in crate::edits) async fn give(&mut self, at: usize) -> Item {
                    self.changes += 1;
                    Item::sample(at)
                }

                pub(in crate::edits) async fn put(
                    &mut self,
                    place: Place,
                    at: usize,
                    later: DurableAddr<Desk>,
                    cx: &mut Cx<Self>,
                ) {
                    let key = place.key(at);
                    let item = Item::sample(at);
                    match place {
                        Place::StoredMessage => cx.send(&later, DeskPost { key, item }),
                        Place::Reminder => cx.remind("post", REMINDER_DELAY, DeskPost { key, item }),
                        Place::Event => cx.emit(&key, &item),
                        Place::Row => drop(self.rows.insert(0, item).await),
                        Place::MapKey | Place::Lookup => drop(self.keys.insert(AsStored(item), 0).await),
                        Place::IndexKey => self.indexed = Some(at),
                        _ => self.items.push(item),
                    }
                }

                /// Sees the stored value, and writes it again.
                pub(in crate::edits) async fn rewrite(&mut self, key: String) {
                    self.changes += 1;
                    if let Some(item) = self.items.first() {
                        see(&key, item);
                    }
                    if let Some(item) = self.rows.get(&0).await {
                        see(&key, &item);
                        self.rows.insert(0, item).await;
                    }
                    for (AsStored(item), _) in self.keys.range(..).in_stored_order().take(1).await {
                        see(&key, &item);
                    }
                }

                pub(in crate::edits) async fn has(&self, item: Item) -> bool {
                    self.keys.contains_key(&AsStored(item)).await
                }
            }

            /// The place, the number of the sample, and the sample if the place is the input.
            type Input = (Place, usize, Vec<Item>);

            async fn flow(wf: Workflow, (place, at, mut items): Input) -> Result<Item, Failure> {
                match place {
                    Place::RunResult => return Ok(Item::sample(at)),
                    Place::Step => {
                        items.push(wf.step("make", |_| async move { Ok(Item::sample(at)) }).await?)
                    }
                    _ => {}
                }
                wf.receive(Signal::<()>::named("deployed")).await?;
                match items.pop() {
                    Some(item) => Ok(item),
                    None => wf.receive(Signal::named("item")).await,
                }
            }

            fn see(key: &str, item: &Item) {
                Case::current().seen.borrow_mut().insert(key.to_owned(), item.json());
            }

            pub(in crate::edits) fn build() -> Build {
                Arc::new(|app| {
                    let entry = |desk: &Desk| desk.indexed.map(|at| AsStored((at, Carrier::<0>::sample(at))));
                    for kind in $kinds {
                        app.serve(kind, Kind::default().index("items", entry))?;
                    }
                    for at in 0..Case::current().samples.len() {
                        EventStream::named(Place::Event.key(at).leak())
                            .declare(&app.member, Stream::<Item>::new())?;
                    }
                    workflow::names::Flow::named("flows").declare(&app.member, workflow::Kind::new(flow))?;
                    Ok(())
                })
            }

            pub(in crate::edits) fn desk(store: &Store, key: &str) -> DurableAddr<Desk> {
                store.kind("desks").key(key)
            }

            pub(in crate::edits) fn run(store: &Store, key: &str) -> Run<Input, Item> {
                Workflows::new(store, "flows").key(key)
            }
        }
    };
}

// Messages to the kind `later` stay stored until the deploy.
program!(writer, 0, ["desks"]);
program!(reader, 1, ["desks", "later"]);

const READER: usize = 1;

/// The writer's build has stopped by then.
pub(super) const REMINDER_DELAY: Duration = Duration::from_secs(3);
