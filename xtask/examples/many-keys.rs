//! The node of `cargo xtask deep old-stores`: `many-keys <cookie> <data dir> <id> <keys> <address> <seed>…`.
//!
//! It reads the commands `fill`, `check` and `ready`, and answers each with a line. It ends with its input.
//! It is built against the crates of each release that has a durable store, so it uses nothing that 0.1.2 lacks, except in
//! `open`. `old_stores.rs` replaces that for the releases without an app.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::durable::{Durable, Store};
use clusterluck::netkernel::Cookie;
use clusterluck::prelude::*;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;

type Failed = Box<dyn Error + Send + Sync>;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Note {
    text: String,
}

#[clusterluck::server]
impl Note {
    async fn write(&mut self, text: String) {
        self.text = text;
    }

    async fn read(&self) -> String {
        self.text.clone()
    }
}

#[tokio::main]
async fn main() -> Result<(), Failed> {
    let [_, cookie, data_dir, id, keys, address, seeds @ ..] = &Vec::from_iter(std::env::args())[..] else {
        return Err("`cargo xtask deep old-stores` starts this program".into());
    };
    let (cookie, keys) = (Path::new(cookie), keys.parse()?);
    if !cookie.exists() {
        Cookie::generate()?.write_new_file(cookie)?;
    }
    let builder = Cluster::builder(id).cookie_file(cookie).data_dir(data_dir).listen(address);
    let builder = seeds.iter().fold(builder, Builder::meet);
    let (cluster, store) = open(builder).await?;
    let notes = store.kind::<Note>("notes");
    store.ready(PATIENCE).await?;
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while let Some(command) = commands.next_line().await? {
        let keys = if command == "ready" { 0 } else { keys };
        let visits = (0..CALLERS).map(|first| visit(notes.clone(), first, keys, command == "fill"));
        JoinSet::from_iter(visits).join_all().await.into_iter().collect::<Result<(), _>>()?;
        println!("done");
    }
    cluster.shutdown(PATIENCE).await;
    Ok(())
}

/// Writes or checks one caller's share of the keys.
async fn visit(notes: Durable<Note>, first: usize, keys: usize, is_filling: bool) -> Result<(), Failed> {
    for number in (first..keys).step_by(CALLERS) {
        let (note, text) = (notes.key(number.to_string()), format!("{number:>100}"));
        if is_filling {
            note.write(text).timeout(PATIENCE).await?;
        } else if note.read().timeout(PATIENCE).await? != text {
            return Err(format!("the key {number} is lost or wrong").into());
        }
    }
    Ok(())
}

const CALLERS: usize = 512;
const PATIENCE: Duration = Duration::from_secs(60);

async fn open(builder: Builder) -> Result<(Cluster, Store), Failed> {
    let notes = clusterluck::durable::names::Server::<Note>::named("notes");
    let node = clusterluck::app::App::new().founder("ash").shards(2).server(notes).start(builder).await?;
    Ok((Cluster::clone(&node), node.store().clone()))
}
