//! A backup has nothing of a deleted key but its name.

use std::sync::Arc;

use durable::macros::Wire;
use durable::names::Server;
use durable::{Feed, Kind, Log, Store, field};
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, on_build};

const PEOPLE: Server<Person> = Server::named("people");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Person {
    name: String,
    notes: Log<String>,
}

#[durable::macros::server]
impl Person {
    async fn rename(&mut self, name: String, notes: u32) {
        for _ in 0..notes {
            self.notes.push(format!("about {name}"));
        }
        self.name = name;
    }
}

fn has(file: &[u8], text: &str) -> bool {
    file.windows(text.len()).any(|bytes| bytes == text.as_bytes())
}

#[test]
fn a_backup_has_the_changes_that_a_consumer_lacks_except_those_before_a_deletion() {
    for is_behind in [false, true] {
        let build: Build = Arc::new(move |app| {
            let answer = move || std::future::ready(if is_behind { Err("it is down") } else { Ok(()) });
            PEOPLE.changes().declare(&app.member, Feed::new().consumer("mirror", move |_| answer()))?;
            let notes = field!(PEOPLE, notes).changes();
            notes.declare(&app.member, Feed::new().consumer("mirror", move |_| answer()))?;
            Ok(PEOPLE.declare(&app.member, Kind::default())?)
        });
        on_build(1, build, move |site| async move {
            site.world.run_for(SECOND).await;
            let write = async |store: Store| {
                let [erased, kept] = ["7", "8"].map(|key| store.get(PEOPLE).key(key));
                erased.rename("secret".to_owned(), 1).await?;
                erased.delete().await?;
                erased.rename("successor".to_owned(), 1).await?;
                kept.rename("earlier".to_owned(), 0).await?;
                kept.rename("present".to_owned(), 0).await
            };
            site.with(write).await?;
            site.world.run_for(2 * SECOND).await;
            let (file, _) = site.backup().await;
            let found = ["secret", "successor", "earlier", "present"].map(|text| has(&file, text));
            assert_eq!(found, [false, true, is_behind, true]);
            Ok(())
        });
    }
}

#[test]
fn a_backup_omits_the_changes_of_a_key_that_was_deleted_while_its_feed_was_off() {
    let build = |has_feed: bool| -> Build {
        Arc::new(move |app| {
            if has_feed {
                let feed = Feed::new().consumer("mirror", |_| std::future::ready(Err("it is down")));
                PEOPLE.changes().declare(&app.member, feed)?;
            }
            Ok(PEOPLE.declare(&app.member, Kind::default())?)
        })
    };
    on_build(1, build(true), move |site| async move {
        site.world.run_for(SECOND).await;
        site.with(async |store| store.get(PEOPLE).key("7").rename("secret".to_owned(), 0).await).await?;
        site.switch_to(build(false)).await;
        site.with(async |store| store.get(PEOPLE).key("7").delete().await).await?;
        assert!(!has(&site.backup().await.0, "secret"));
        site.switch_to(build(true)).await;
        assert!(!has(&site.backup().await.0, "secret"));
        Ok(())
    });
}

#[test]
fn a_backup_omits_the_rows_that_wait_for_their_clean_up() {
    let build: Build = Arc::new(|app| Ok(PEOPLE.declare(&app.member, Kind::default())?));
    on_build(1, build, |site| async move {
        site.world.set_limit("rows of a page of garbage", 1);
        let write = async |store: Store| {
            store.get(PEOPLE).key("8").rename("present".to_owned(), 3).await?;
            store.get(PEOPLE).key("7").rename("secret".to_owned(), 300).await?;
            store.get(PEOPLE).key("7").delete().await
        };
        site.with(write).await?;
        let (file, contents) = site.backup().await;
        assert_eq!((has(&file, "secret"), contents.rows), (false, 3));
        Ok(())
    });
}
