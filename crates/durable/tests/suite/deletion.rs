//! Deleting keys from outside.

use std::sync::Arc;

use durable::Error;
use sim::SECOND;

use super::builds::{Site, on_build};
use super::notebook::{self, Do, on_nodes, write};
use super::shelf::{KIND, Shelf, Step, Steps, build, kind};

fn secret() -> Vec<Step> {
    vec![
        Step::Label(vec![("a secret".to_owned(), 1)]),
        Step::Insert(1, "a secret".to_owned(), 1),
        Step::Prefix(1),
    ]
}

async fn keys(site: &Site) -> Vec<String> {
    site.with(async |store| store.kind::<()>(KIND).keys("").take(99).await).await.unwrap()
}

#[test]
fn nothing_of_a_deleted_key_is_in_the_next_backup_and_its_idempotency_keys_stay_used() {
    on_build(1, build(|| kind().index("labels", |shelf: &Shelf| shelf.labels.clone())), async |site| {
        let store_secret = async |key: &'static str| {
            let call = site.with(async move |store| {
                store.kind::<Shelf>(KIND).key(key).call(Steps(secret())).idempotency_key("once").await
            });
            call.await
        };
        for key in ["acme/1", "acme/2", "one"] {
            store_secret(key).await?;
        }
        site.call("acne", [Step::Push(1)]).await?;
        let deleted = site.with(async |store| {
            let shelves = store.kind::<()>(KIND);
            assert!(matches!(shelves.delete_prefix("").await, Err(Error::Invalid { .. })));
            let one = shelves.key("one");
            Ok::<_, Error>((shelves.delete_prefix("acme/").await?, one.delete().await?, one.delete().await?))
        });
        assert_eq!(deleted.await?, (2, true, false));
        assert!(!site.backup().await.0.windows(8).any(|bytes| bytes == b"a secret"));
        assert_eq!(store_secret("one").await, Err(Error::NoReply));
        assert_eq!(keys(&site).await, ["acne"]);
        let indexed =
            site.with(async |store| store.kind::<()>(KIND).index::<(String, u8)>("labels").take(9).await);
        assert_eq!(indexed.await?, []);
        assert_eq!(site.call("one", []).await?, ["(0, 0..0)"]);
        Ok(())
    });
}

#[test]
fn the_keys_of_a_kind_that_no_build_has_can_be_deleted() {
    on_build(1, build(kind), async |site| {
        for key in 0..40 {
            site.call(&format!("old/{key}"), secret()).await?;
        }
        site.switch_to(Arc::new(|_| Ok(()))).await;
        assert_eq!(site.with(async |store| store.kind::<()>(KIND).delete_prefix("old/").await).await?, 40);
        site.world.run_for(SECOND).await;
        assert_eq!((keys(&site).await.len(), site.backup().await.1.rows), (0, 0));
        Ok(())
    });
}

async fn erase_acme(site: &notebook::Site) -> Result<u64, Error> {
    site.on("n1", async |app| app.store.kind::<()>("notes").delete_prefix("acme/").await).await.unwrap()
}

#[test]
fn an_erasure_waits_for_a_message_that_begins_a_key() {
    use notebook::Step::{Send, Sleep, Write};
    on_nodes(1, async |site| {
        let slow = |seconds: u32| Do(vec![Sleep(seconds * SECOND), Write("a secret".to_owned())]);
        let others = ["a", "abc/long", "acne/longer"].map(|key| Send(key.to_owned(), slow(60)));
        site.call("n1", "sender", others).await?;
        site.call("n1", "sender", [Send("acme/new".to_owned(), slow(1))]).await?;
        assert_eq!(erase_acme(&site).await, Ok(1));
        Ok(())
    });
}

#[test]
fn an_erasure_fails_while_a_failing_message_could_begin_a_key() {
    use notebook::Step::{Panic, Send};
    on_nodes(1, async |site| {
        let messages = [Do(vec![Panic]), write("a secret")].map(|then| Send("acme/new".to_owned(), then));
        site.call("n1", "sender", messages).await?;
        let erased = erase_acme(&site).await;
        assert!(
            erased.as_ref().is_err_and(|error| error.to_string().contains("keep coming back")),
            "{erased:?}"
        );
        Ok(())
    });
}
