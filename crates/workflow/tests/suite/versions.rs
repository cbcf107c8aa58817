//! Runs that were stored at an earlier version of the store.

use std::sync::Arc;

use super::builds::{Build, Site};
use super::flows::Ran;
use super::frozen::Frozen;
use super::one_seed::in_a_world;

/// Runs `check` on a [frozen](super::frozen) store, with the notes that its runs had made until then.
pub(super) fn from_version<F>(
    (version, name): (u32, &str),
    build: impl FnOnce(&Ran) -> Build,
    check: impl Fn(Site, Ran) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = sim::Result> + Send + 'static,
{
    let name = format!("{version}-{name}");
    let ran = Ran::default();
    let build = build(&ran);
    in_a_world(move |world| {
        let (frozen, build, ran, check) =
            (Frozen::<Vec<String>>::read(&name), Arc::clone(&build), ran.cleared(), check.clone());
        async move {
            for note in &frozen.outside {
                ran.note(note);
            }
            check(frozen.restore(&world, build).await?, ran).await
        }
    });
}
