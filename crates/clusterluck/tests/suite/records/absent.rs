//! Only a constructor creates a key.

use clusterluck::sim::SECOND;
use durable::seams::tools::ToolsCaller;
use durable::{Error, Kind, Problem};
use genserver::JsonRequest;

use super::*;

fn not_found(key: &str) -> Error {
    Error::NotFound { key: format!("customers/{key}") }
}

async fn keys(test: &Test) -> Vec<String> {
    test.get(CUSTOMERS).keys("").take(10).await.unwrap()
}

async fn news(test: &Test, key: &str) -> Vec<String> {
    test.get(NEWS).rows(key).take(10).await.unwrap().into_iter().map(|(_, text)| text).collect()
}

/// The keys that `doctor` would name for a message that is set aside.
fn set_aside(test: &Test) -> Vec<String> {
    let status = test.store().status().unwrap();
    let failing = status.problems.into_iter().filter_map(|problem| match problem {
        Problem::Failing(failing) if failing.is_set_aside => Some(failing.key),
        _ => None,
    });
    failing.collect()
}

#[tokio::test]
async fn a_key_is_absent_until_its_constructor_creates_it_once() {
    let test = app().test().start().await.unwrap();
    let ada = test.get(CUSTOMERS).key("ada");
    assert_eq!(ada.greeting().await, Err(not_found("ada")));
    assert_eq!(ada.pay(1, 1).idempotency_key("first").await, Err(not_found("ada")));
    assert_eq!(ada.notify("hi".to_owned()).await, Err(not_found("ada")));
    assert_eq!(ada.patch("{}").await, Err(not_found("ada")));
    assert!(keys(&test).await.is_empty());

    let create = || ada.create("Ada".to_owned(), "London".to_owned());
    assert_eq!(create().idempotency_key("sign-up").await, Ok(Ok(())));
    assert_eq!(create().idempotency_key("sign-up").await, Ok(Ok(())));
    assert_eq!(create().await, Err(Error::AlreadyExists { key: "customers/ada".to_owned() }));
    assert_eq!(ada.guest().await, Err(Error::AlreadyExists { key: "customers/ada".to_owned() }));
    assert_eq!(ada.greeting().await.unwrap(), "hello, Ada", "`init` follows the constructor");
    ada.pay(1, 7).idempotency_key("first").await.unwrap();
    assert_eq!(test.get(PAYMENTS).rows("ada").take(9).await.unwrap(), [(0, 5), (1, 7)]);
    test.skip(DAY + SECOND).await;
    assert_eq!(news(&test, "ada").await, ["welcome, ada"]);

    assert!(ada.delete().await.unwrap());
    assert_eq!(ada.greeting().await, Err(not_found("ada")));
    assert_eq!(ada.guest().await, Ok(()));
    assert_eq!(ada.greeting().await.unwrap(), "hello, ada");
}

#[tokio::test]
async fn a_constructor_that_returns_err_creates_nothing() {
    let test = app().test().start().await.unwrap();
    let ada = test.get(CUSTOMERS).key("ada");
    assert_eq!(ada.create(String::new(), String::new()).await, Ok(Err("it has no name".to_owned())));
    assert_eq!(ada.greeting().await, Err(not_found("ada")));
    assert!(ada.inspect().await.unwrap().pending.is_empty(), "its reminder is rolled back");
    assert!(keys(&test).await.is_empty());
}

#[tokio::test]
async fn json_reaches_a_constructor() {
    let test = app().test().start().await.unwrap();
    let call = |tag: &str, text: &str| {
        test.get(CUSTOMERS).key("ada").call_json(JsonRequest {
            tag: tag.to_owned(),
            version: None,
            text: text.to_owned(),
        })
    };
    assert_eq!(call("greeting", "null").await, Err(not_found("ada")));
    assert!(matches!(call("craete", "null").await, Err(error) if error.to_string().contains("craete")));
    assert!(matches!(call("create", r#"{"name": 1}"#).await, Err(Error::Invalid { .. })));
    assert_eq!(call("create", r#"["", "x"]"#).await, Ok(Ok(r#"{"Err":"it has no name"}"#.to_owned())));
    assert_eq!(call("create", r#"["Ada", "x"]"#).await, Ok(Ok(r#"{"Ok":null}"#.to_owned())));
    assert!(matches!(call("create", r#"["Ada", "x"]"#).await, Err(Error::AlreadyExists { .. })));
}

#[tokio::test]
async fn a_transaction_with_an_absent_key_commits_nothing() {
    let test = app().test().start().await.unwrap();
    let customers = test.get(CUSTOMERS);
    let with_bob = (customers.key("ada").guest(), customers.key("bob").pay(1, 1));
    assert_eq!(test.atomically(with_bob).await.unwrap_err(), not_found("bob"));
    let refused = (customers.key("ada").guest(), customers.key("bob").create(String::new(), String::new()));
    assert_eq!(test.atomically(refused).await.unwrap().unwrap_err().position, 1);
    assert!(keys(&test).await.is_empty());
    assert!(matches!(test.atomically([customers.key("ada").delete()]).await, Err(Error::Invalid { .. })));

    let both = || (customers.key("ada").guest(), customers.key("bob").guest());
    test.atomically(both()).await.unwrap().unwrap();
    assert!(matches!(test.atomically(both()).await, Err(Error::AlreadyExists { .. })));
    assert_eq!(customers.key("bob").greeting().await.unwrap(), "hello, bob");
}

#[tokio::test]
async fn a_late_message_brings_no_erased_key_back_and_waits_for_an_operator() {
    let test = app().test().start().await.unwrap();
    let customers = test.get(CUSTOMERS);
    for key in ["ada", "bob"] {
        customers.key(key).guest().await.unwrap();
    }
    customers.key("bob").delete().await.unwrap();
    for other in ["bob", "eve"] {
        customers.key("ada").tell(other.to_owned(), false).await.unwrap();
    }
    test.skip(DAY).await;
    assert_eq!(keys(&test).await, ["ada"]);
    let mut named = set_aside(&test);
    named.sort();
    assert_eq!(named, ["customers/bob", "customers/eve"]);

    // It holds up no later message.
    customers.key("ada").invite("bob".to_owned()).await.unwrap();
    test.skip(SECOND).await;
    assert_eq!(keys(&test).await, ["ada", "bob"]);
    assert!(news(&test, "bob").await.is_empty());
    assert_eq!(customers.retry_failing("bob").await, Ok(1));
    assert_eq!(customers.key("eve").discard_failing().await, Ok(1));
    test.skip(60 * SECOND).await;
    assert_eq!(news(&test, "bob").await, ["hi"]);
    assert!(set_aside(&test).is_empty());

    customers.key("ada").invite("bob".to_owned()).await.unwrap();
    test.skip(60 * SECOND).await;
    assert_eq!(set_aside(&test), ["customers/bob"], "a second creation is no silent success");
}

#[tokio::test]
async fn erasing_a_prefix_also_erases_the_messages_that_are_set_aside_for_its_absent_keys() {
    let test = app().test().start().await.unwrap();
    let customers = test.get(CUSTOMERS);
    customers.key("ada").guest().await.unwrap();
    for other in ["acme/1", "acme/22", "acme2"] {
        customers.key("ada").tell(other.to_owned(), false).await.unwrap();
    }
    test.skip(60 * SECOND).await;
    assert_eq!(customers.delete_prefix("acme/").await, Ok(0));
    for (key, left) in [("acme/1", 0), ("acme/22", 0), ("acme2", 1)] {
        assert_eq!(customers.key(key).inspect().await.unwrap().pending.len(), left, "{key}");
    }
}

#[tokio::test]
async fn a_droppable_message_reaches_only_a_key_that_exists() {
    let test = app().test().start().await.unwrap();
    let customers = test.get(CUSTOMERS);
    for key in ["ada", "bob"] {
        customers.key(key).guest().await.unwrap();
    }
    for other in ["bob", "eve"] {
        customers.key("ada").tell(other.to_owned(), true).await.unwrap();
    }
    test.skip(60 * SECOND).await;
    assert_eq!(news(&test, "bob").await, ["hi"]);
    assert!(customers.key("eve").inspect().await.unwrap().pending.is_empty());
    assert_eq!(keys(&test).await, ["ada", "bob"]);
}

#[tokio::test]
async fn a_workflow_learns_at_once_that_a_key_is_absent() {
    const VISITS: Flow<(), Vec<bool>> = Flow::named("visits");
    async fn visit(wf: Workflow, (): ()) -> Result<Vec<bool>, Failure> {
        let ada = wf.get(CUSTOMERS).key("ada");
        let call = wf.call("greet", ada.greeting()).await.unwrap_err();
        let step = wf.step("read", async |_| Ok(ada.greeting().await?)).await.unwrap_err();
        wf.call("create", wf.get(CUSTOMERS).key(wf.key()).guest()).await?;
        let twice = wf.call("again", wf.get(CUSTOMERS).key(wf.key()).guest()).await.unwrap_err();
        wf.sleep("replay", 100 * SECOND).await?;
        Ok([call, step, twice].iter().map(Failure::is_not_found).collect())
    }

    let test = app().workflow(VISITS, visit).test().start().await.unwrap();
    // Runs that call one key at the same time send their calls as messages.
    let runs = ["a", "b", "c"].map(|key| test.get(VISITS).key(key));
    let (a, b, c) = tokio::join!(runs[0].execute(&()), runs[1].execute(&()), runs[2].execute(&()));
    for seen in [a, b, c] {
        assert_eq!(seen.unwrap(), [true, true, false]);
    }
    assert!(set_aside(&test).is_empty());
}

#[tokio::test]
async fn a_default_beside_a_constructor_is_no_first_state() {
    const NOTES: Server<Note> = Server::named("notes");
    #[derive(Default, Serialize, Deserialize, Wire)]
    struct Note(u64);
    #[clusterluck::server]
    impl Note {
        #[create]
        fn create() -> Self {
            Self::default()
        }

        fn read(&self) -> u64 {
            self.0
        }
    }

    let test = App::new().server(NOTES).test().start().await.unwrap();
    let note = test.get(NOTES).key("a");
    assert!(matches!(note.read().await, Err(Error::NotFound { .. })));
    note.create().await.unwrap();
    assert_eq!(note.read().await, Ok(0));
    drop(test);

    let both = App::new().server_with(NOTES, Kind::new(|_: &str| Note(1))).test().start().await;
    let error = with_causes(&both.unwrap_err());
    assert!(error.contains("has a constructor"), "{error}");
}

fn with_causes(error: &dyn std::error::Error) -> String {
    format!("{error}: {}", error.source().map_or_default(with_causes))
}

#[tokio::test]
async fn an_import_learns_the_collections_of_a_kind_without_a_first_state() {
    let test = app().test().start().await.unwrap();
    let described = test.store().describe_import("customers", "ada", None).await.unwrap();
    let payments = r#"{"field":"payments","is_log":false,"key":{"Integer":{"min":0,"#;
    let news = r#"{"field":"news","is_log":true,"#;
    assert!(described.contains(payments) && described.contains(news), "{described}");
    create(&test, "ada", "Ada", "London").await;
    let described = test.store().describe_import("customers", "ada", None).await.unwrap();
    assert!(described.contains(r#""fields":["name","city","payments","news"]"#), "{described}");
}
