//! A type whose state does not come back as it was written.

use genserver::{Cx, Executed, GenServer, HandleCast, Outcome, Routes, Wire};
use serde::{Deserialize, Serialize};

use crate::nodes::{nodes, place};

/// serde leaves the text out while there is none, and whoever reads the state misses it.
#[derive(Default, Serialize, Deserialize)]
struct Note {
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
}

impl Wire for Note {
    const TAG: &'static str = "note";
}

#[derive(Serialize, Deserialize)]
struct Write(String);

impl Wire for Write {
    const TAG: &'static str = "write";
}

impl GenServer for Note {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Write>();
    }
}

impl HandleCast<Write> for Note {
    async fn cast(&mut self, Write(text): Write, _cx: &mut Cx<Self>) -> Outcome {
        self.text = text;
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_state_could_not_be_kept_takes_no_message() {
    let nodes = nodes(["a"]).await;
    place(&nodes[0], &[&nodes[0]]);
    let notes = nodes[0].servers.spawn("notes", |_: &str| Note::default()).unwrap();
    let error = notes.key("x").cast(Write("milk".into())).await.unwrap_err();
    assert!(error.to_string().contains("could not be kept"), "{error}");
    assert_eq!(error.executed(), Executed::No);
    assert_eq!(nodes[0].servers.counts().active, 0);
}
