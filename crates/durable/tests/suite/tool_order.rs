//! A tool reads variants in the order of their declaration, as the program does.

use std::ops::Bound;
use std::sync::Arc;

use durable::macros::{SortKey, Wire};
use durable::seams::tools::{JsonBounds, ToolQuery};
use durable::{AsStored, Error, Kind, Map, Query, Value};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::builds::{Build, on_build};

#[derive(Clone, Copy, Default, Serialize, Deserialize, SortKey)]
enum Priority {
    #[default]
    Low,
    Medium,
    High,
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Ticket {
    priority: Priority,
    names: Map<Priority, String>,
}

#[durable::macros::server]
impl Ticket {
    async fn open(&mut self, priority: Priority) {
        self.priority = priority;
        for (name, priority) in ALL {
            self.names.insert(priority, name.to_owned()).await;
        }
    }
}

const ALL: [(&str, Priority); 3] = [("l", Priority::Low), ("m", Priority::Medium), ("h", Priority::High)];
const ID: &str = "00000000-0000-0000-0000-000000000007";

fn build() -> Build {
    Arc::new(|app| {
        let kind = Kind::<Ticket>::default()
            .index("priority", |ticket| Some(ticket.priority))
            .index("with-id", |ticket| Some((ticket.priority, Uuid::from_u128(7))))
            .index("as-stored", |ticket| Some(AsStored(ticket.priority)));
        Ok(app.serve("tickets", kind).map(drop)?)
    })
}

/// The selected names. An empty bound is open.
async fn names(query: Query<Value, String>, from: &str, to: &str) -> Result<String, Error> {
    let bound =
        |json: &str| if json.is_empty() { Bound::Unbounded } else { Bound::Included(json.to_owned()) };
    let mut query = ToolQuery::new(
        query,
        JsonBounds { prefix: None, from: bound(from), to: bound(to), is_literal: false },
    );
    let (count, mut names) = (query.count_up_to(10).await?, String::new());
    while let Some((_, name)) = query.next().await? {
        names.push_str(&name);
    }
    assert_eq!(count, names.len() as u64, "{names}");
    Ok(names)
}

#[test]
fn a_tool_gets_the_order_and_the_ranges_of_the_declared_variants() {
    on_build(1, build(), async |site| {
        site.with(async |store| {
            let tickets = store.kind::<Ticket>("tickets");
            for (name, priority) in ALL {
                tickets.key(name).open(priority).await?;
            }
            let (low, medium, high) = (r#""Low""#, r#""Medium""#, r#""High""#);
            for (from, to, expected) in
                [("", "", "lmh"), (low, high, "lmh"), (medium, "", "mh"), ("", medium, "lm"), (high, low, "")]
            {
                assert_eq!(names(tickets.index("priority"), from, to).await?, expected);
                assert_eq!(names(tickets.rows("l", "names"), from, to).await?, expected);
            }
            assert_eq!(names(tickets.index("priority").rev(), medium, "").await?, "hm");
            assert_eq!(names(tickets.index("with-id"), medium, "").await?, "mh");
            let [from, to] = [medium, high].map(|priority| format!(r#"[{priority}, "{ID}"]"#));
            assert_eq!(names(tickets.index("with-id"), &from, &to).await?, "mh");
            assert_eq!(names(tickets.index("as-stored"), "", "").await?, "hlm");
            sim::Result::Ok(())
        })
        .await
    });
}
