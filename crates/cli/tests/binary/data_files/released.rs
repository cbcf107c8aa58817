//! The files that release 0.1.6 has exported still import.
//!
//! Commit 6b04c2fe wrote them from the states of [`fill`], with `durable export KIND… --to FOLDER` and the options in each folder's name.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use super::Store;
use super::kinds::{
    Address, Bag, Grade, Kept, Member, OldMember, OldPrice, Payment, Price, Shop, Skipping, assert_copied,
    new_build, old_build,
};

async fn fill(store: &Store) {
    let (text, time) = (str::to_owned, UNIX_EPOCH + Duration::new(1_778_051_289, 5));
    Skipping { phone: text("+4420;'=1"), active: true, content: json!("x"), ..Skipping::default() }
        .put(store, "a")
        .await;
    let (email, content) = (Some(text("\r\n")), json!({"a": [1]}));
    Skipping { email, tags: vec![text("=1")], content, grade: Grade::PastDue, ..Skipping::default() }
        .put(store, "b")
        .await;
    let address =
        Address { city: text("007"), checked: Some(time), seal: vec![0, 255].into(), ..Address::default() };
    Shop { discount: Some(15), opened: chrono::DateTime::from_timestamp(1_778_051_289, 5), address }
        .put(store, "a")
        .await;
    let address = Address {
        floor: Some(text("3")),
        verified: true,
        rent: "1.50".parse().unwrap(),
        ..Address::default()
    };
    Shop { address, ..Shop::default() }.put(store, "b").await;
    Bag { name: text("a"), extra: [(text("size"), json!(1.5))].into() }.put(store, "a").await;
    Bag { name: text("b"), extra: [(text("key"), json!("15"))].into() }.put(store, "b").await;
    Payment::Cash { cents: u64::MAX, value: text("true") }.put(store, "a").await;
    Payment::Card { holder: text("@ada"), until: time, verified: true, note: None }.put(store, "b").await;
    for key in ["a", "b"] {
        OldPrice { label: text("tea"), amount: 450 }.put(store, key).await;
        OldMember { nick: text("-ada") }.put(store, key).await;
    }
}

/// The import fails until it has each of `options`, and its problem names the next one.
async fn assert_imports<T: Kept>(store: &Store, folder: &str, options: &[&str]) {
    let format = folder.split('-').next().unwrap();
    let file = format!("{}/tests/golden/0.1.6/{folder}/{}.{format}", env!("CARGO_MANIFEST_DIR"), T::KIND);
    std::fs::copy(file, store.place.path().join("released")).unwrap();
    let (mut words, mut options) = (format!("import {} released --replace", T::COPY), options.to_vec());
    while let (answer, false) = store.answer(&words).await {
        let (problems, is_named) = (answer["problems"].to_string(), str::contains::<&str>);
        let next = options.iter().position(|option| is_named(&problems, option.split('=').next().unwrap()));
        words = format!(
            "{words} {}",
            options.remove(next.unwrap_or_else(|| panic!("{folder}, {words}: {answer}")))
        );
    }
    assert_eq!(options, [""; 0], "{folder}: {words}");
    assert_copied::<T>(store, &["a", "b"].map(str::to_owned), &format!("{folder}: {words}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_exports_of_0_1_6_import_and_an_ambiguous_one_names_its_option() {
    let store = Store::of(old_build()).await;
    fill(&store).await;
    let store = store.deploy(new_build()).await;
    for folder in ["jsonl", "csv", "csv-verbatim"] {
        let (of_csv, of_guards) =
            (|options: &'static [&str]| if folder == "jsonl" { &[] } else { options }, folder == "csv");
        let guards: &[&str] = if of_guards { &["--spreadsheet"] } else { &[] };
        let apostrophes = of_csv(if of_guards { &["--spreadsheet=leading"] } else { &["--verbatim"] });
        let skipping = [apostrophes, of_csv(&["--fill-nulls", "--json-column=content"])].concat();
        assert_imports::<Skipping>(&store, folder, &skipping).await;
        assert_imports::<Shop>(&store, folder, &[]).await;
        assert_imports::<Bag>(&store, folder, of_csv(&["--fill-nulls"])).await;
        assert_imports::<Payment>(&store, folder, guards).await;
        assert_imports::<Price>(&store, folder, &["--state-version=1"]).await;
        assert_imports::<Member>(&store, folder, guards).await;
    }
}
