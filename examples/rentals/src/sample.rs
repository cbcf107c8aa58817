//! Loads the invented rows of `films.json`.

use clusterluck::app::prelude::*;
use durable::Caller;

use crate::catalog::{COPIES, FILMS, Film, FilmMethods, TapeMethods};
use crate::customer::{IDS, SequenceMethods};

/// Each film gets one copy, in store 1. It fails as `AlreadyExists` in a store that has them.
pub async fn load(store: &Caller) -> anyhow::Result<()> {
    let films: Vec<Film> = serde_json::from_str(include_str!("../films.json"))?;
    let mut calls = Vec::new();
    for (id, film) in (1..).zip(films) {
        calls.push(store.get(FILMS).key(id.to_string()).create(film));
        calls.push(store.get(COPIES).key(format!("{id}a")).create(id, 1));
    }
    for sequence in ["customers", "rentals"] {
        calls.push(store.get(IDS).key(sequence).start_after(0));
    }
    store.atomically(calls).await??;
    Ok(())
}
