//! What tools and other languages see of the floats that JSON lacks.

use durable::macros::{Wire, server};
use durable::names::Server;
use durable::{Kind, Log, Value};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::shards;
use super::node;
use super::one_seed::in_a_world;

const GAUGES: Server<Gauge> = Server::named("gauges");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Gauge {
    last: Option<f64>,
    readings: Log<(f32, f64, Option<f64>)>,
}

#[server]
impl Gauge {
    fn fail(&mut self) {
        self.last = Some(f64::NAN);
        self.readings.push((f32::INFINITY, f64::NEG_INFINITY, None));
    }
}

#[test]
fn a_stored_nan_or_infinity_is_not_shown_as_null() {
    let service = |builder| async {
        let member = node::start(builder).await?;
        GAUGES.declare(&member, Kind::default())?;
        let store = member.open(shards(1)).await?;
        store.ready(30 * SECOND).await?;
        Ok(store)
    };
    in_a_world(move |world| async move {
        let nodes = world.start(1, service).await?;
        let test = nodes.on("n1", |store| async move {
            store.get(GAUGES).key("tank").fail().await.unwrap();
            let gauges = store.kind::<()>("gauges");
            let state = gauges.key("tank").inspect().await.unwrap().state.unwrap().json.unwrap();
            let rows = gauges.rows::<Value, Value>("tank", "readings").take(1).await.unwrap();
            let (_, row) = &rows[0];
            assert_eq!(
                [&state[..13], &row.to_string(), &format!("{row:#}")],
                [r#"{"last":"NaN""#, r#"["Infinity","-Infinity",null]"#, "[Infinity,-Infinity,null]"]
            );
        });
        Ok(test.await?)
    });
}
