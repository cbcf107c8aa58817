use std::fmt::Write as _;

use serde_json::{Value, json};

use super::{ACCOUNTS, AccountMethods, BY_INITIAL, Gate, PATIENCE, Store};
use crate::guide::from_runbooks;
use crate::support::{eventually, finished, piped, running};

/// More calls, or states of 600 bytes, than are on their way at once.
const ROWS: usize = 5_000;

/// Replaces the collections with the rows of a file that has only a header.
const REPLACE: &str = "--replace --rows notes=none.csv --rows limits=none.csv";

fn counts(answer: &Value) -> [u64; 3] {
    ["stored", "kept", "repeated"].map(|name| answer[name].as_u64().unwrap())
}

fn places(answer: &Value) -> Value {
    answer["problems"].as_array().unwrap().iter().map(|one| json!([one["line"], one["column"]])).collect()
}

fn table(header: &str, rows: usize, row: impl Fn(usize) -> String) -> String {
    (0..rows).fold(format!("{header}\n"), |mut text, number| {
        writeln!(text, "{}", row(number)).unwrap();
        text
    })
}

/// Kills an import that has stored its first row, and cannot end because the key `0001` is busy.
async fn kill_midway(store: &Store, words: &str) {
    let busy = async { store.node.get(ACCOUNTS).key("0001").wait().timeout(PATIENCE).await.unwrap() };
    let kill = async {
        store.gate.subscribe().wait_for(|gate| *gate == Gate::Reached).await.unwrap();
        let mut import = running(&mut store.command(words));
        eventually("a row is stored", async || !store.exported("accounts --prefix 0000").await.is_empty())
            .await;
        import.kill();
        store.gate.send_replace(Gate::Open);
    };
    tokio::join!(busy, kill);
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_of_states_is_completed_by_its_repetition_and_undoes_no_later_change() {
    for words in ["import accounts in.csv", &format!("import accounts in.csv {REPLACE} --id may")] {
        let store = Store::start().await;
        store.write("none.csv", "key\n");
        let owner = "x".repeat(600);
        store.write("in.csv", &table("key,owner,cents", ROWS, |key| format!("{key:04},{owner},1")));
        kill_midway(&store, words).await;
        store.add("0000", 10).await;

        let (answer, has_succeeded) = store.answer(words).await;
        // Without an id, the changed key is named, because the store does not have its row.
        let changed = if words.contains("--id") { json!([]) } else { json!([[2, null]]) };
        assert_eq!((places(&answer), has_succeeded), (changed, words.contains("--id")));
        let [stored, kept, repeated] = counts(&answer);
        assert!(stored > 0 && kept == 0 && stored + repeated + u64::from(!has_succeeded) == ROWS as u64);
        assert_eq!(store.balances().await, [vec![11], vec![1; ROWS - 1]].concat(), "{words}");
    }
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_import_of_calls_that_is_repeated_applies_each_row_once() {
    let (store, words) = (Store::start().await, "import accounts in.csv --method add --id may");
    // Equal rows are separate calls.
    store.write("in.csv", &table("key,cents", ROWS, |row| format!("{:04},1", row % (ROWS / 5))));
    kill_midway(&store, words).await;

    let [stored, _, repeated] = counts(&store.data(words).await);
    assert!(stored > 0 && repeated > 0 && stored + repeated == ROWS as u64);
    assert_eq!(store.balances().await, [5; ROWS / 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_count_again_only_under_a_new_id_and_a_refusal_names_its_line() {
    let store = Store::start().await;
    store.write("in.csv", &format!("key,cents\nada,2\nada,{}\nada,2\n", i64::MAX));
    assert!(store.run("import accounts in.csv --method add").await.failure().contains("--method needs --id"));
    for (id, expected, balance) in [("april", [2, 0, 0], 4), ("april", [0, 0, 2], 4), ("may", [2, 0, 0], 8)] {
        let (answer, has_succeeded) =
            store.answer(&format!("import accounts in.csv --method add --id {id}")).await;
        assert_eq!((counts(&answer), places(&answer), has_succeeded), (expected, json!([[3, null]]), false));
        assert_eq!(store.balances().await, [balance]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_another_state_is_a_bad_row_unless_it_is_skipped_or_replaced_and_indexes_follow() {
    let store = Store::start().await;
    let owned = async || {
        let found = store.node.get(BY_INITIAL).prefix(&"A").timeout(PATIENCE).take(10).await;
        found.unwrap().len()
    };
    store.add("a", 5).await;
    store.write("in.csv", "\u{feff}Id;Owner;Amount\r\na;Ada;1\r\nb;Ada;2\r\n");
    let words = "import accounts in.csv --key-column id --rename amount=cents";
    assert_eq!(store.problem(words, "--replace").await, json!([2, null]));
    store.data(&format!("{words} --skip-existing --dry-run")).await;
    assert_eq!(store.balances().await, [5]);

    let answer = store.data(&format!("{words} --skip-existing")).await;
    assert_eq!((counts(&answer), &answer["skipped"][0]["line"]), ([1, 1, 0], &json!(2)));
    assert_eq!((store.balances().await, owned().await), (vec![5, 2], 1));
    store.write("none.csv", "key\n");
    assert_eq!(counts(&store.data(&format!("{words} {REPLACE}")).await), [2, 0, 0]);
    assert_eq!((store.balances().await, owned().await), (vec![1, 2], 2));
    // The running server has the new state too.
    store.add("a", 10).await;
    assert_eq!(store.balances().await, [11, 2]);
    assert_eq!(counts(&store.data(&format!("{words} {REPLACE}")).await), [2, 0, 0]);
    assert_eq!(store.balances().await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_a_repeat_in_any_order_of_columns_unless_an_ignored_cell_differs() {
    let store = Store::start().await;
    for (file, expected) in [
        ("key,txn,text,limit\nada,1001,a,10.50\n", [1, 0, 0]),
        ("limit,text,Txn,key\n10.5,a,1001,ada\n", [0, 0, 1]),
        ("key,txn,text,limit\nada,1002,a,10.50\n", [1, 0, 0]),
    ] {
        store.write("in.csv", file);
        assert_eq!(
            counts(&store.data("import accounts in.csv --method note --id may --ignore txn").await),
            expected
        );
    }
    assert_eq!(store.exported("accounts/notes").await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_is_emptied_only_by_a_file_of_its_own() {
    let store = Store::start().await;
    store.node.get(ACCOUNTS).key("ada").note("a".to_owned(), 1.into()).timeout(PATIENCE).await.unwrap();
    store.write("in.csv", "key,owner,cents\nada,Ada,1\n");
    store.write("none.csv", "key\n");
    for (more, words) in [
        ("--replace --ignore notes --rows limits=none.csv", "would delete the rows of `notes`"),
        ("--rows notez=none.csv", "no collection `notez`"),
    ] {
        let failure = store.run(&format!("import accounts in.csv {more}")).await.failure();
        assert!(failure.contains(words), "{failure}");
    }
    assert_eq!(store.exported("accounts/notes").await.len(), 1);
    store.data(&format!("import accounts in.csv {REPLACE}")).await;
    assert_eq!(store.exported("accounts/notes").await.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spelling_of_null_needs_its_option_and_a_rounded_key_is_rejected() {
    let store = Store::start().await;
    store.write("in.csv", "key,owner,cents\na,NULL,1\nb,\\N,1\nc,\"NULL\",1\n1.23457E+17,Di,1\n");
    let (answer, _) = store.answer("import accounts in.csv").await;
    assert_eq!(places(&answer), json!([[2, "owner"], [3, "owner"], [5, "key"]]));

    store.write("in.csv", "key,owner,cents,notes\na,Ada,1,NULL\nb,NULL,1,NULL\nc,\\N,1,NULL\n");
    let (answer, _) = store.answer("import accounts in.csv --null NULL").await;
    assert_eq!(places(&answer), json!([[3, "owner"], [4, "owner"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_bad_row_is_named_and_none_is_stored() {
    let store = Store::start().await;
    let file = "key,owner,cents\ngood,Ada,1\nb,Bob,many\nc,Cy,\n,Di,4\ngood,Ada,2\nTotal,,7\n";
    let run = piped(&mut store.command("import accounts -"), file.as_bytes()).await;
    assert!(!run.success);
    assert_eq!(
        places(&run.document()["data"]),
        json!([[3, "cents"], [4, "cents"], [5, "key"], [6, "key"], [7, "key"]])
    );
    assert_eq!(store.balances().await, [0; 0]);

    store.write("in.csv", "key,owner,cents,colour\na,Ada,1,red\n");
    assert_eq!(places(&store.answer("import accounts in.csv").await.0), json!([[1, "colour"]]));
    assert_eq!(counts(&store.data("import accounts in.csv --ignore colour").await), [1, 0, 0]);
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_state_with_more_rows_than_a_batch_is_imported_whole_and_replaces_the_old_rows() {
    let store = Store::start().await;
    store.write("in.csv", "key,owner,cents\nada,Ada,1\n");
    let words = "import accounts in.csv --replace --rows notes=notes.csv --rows limits=limits.csv";
    for rows in [2_500, 3] {
        store.write("notes.csv", &table("key,value", rows, |row| format!("ada,note {row}")));
        store.write("limits.csv", &table("key,entry,value", rows, |row| format!("ada,{row},0.{row}")));
        store.data(words).await;
        let row = |entry: usize, value: String| json!({"key": "ada", "entry": entry, "value": value});
        let notes = Vec::from_iter((0..rows).map(|at| row(at, format!("note {at}"))));
        let limits = Vec::from_iter((0..rows).map(|at| row(at, format!("0.{at}"))));
        assert_eq!(
            (store.exported("accounts/notes").await, store.exported("accounts/limits").await),
            (notes, limits)
        );
    }
    store.node.get(ACCOUNTS).key("ada").note("next".to_owned(), 1.into()).await.unwrap();
    assert_eq!(store.exported("accounts/notes").await[3], json!({"key": "ada", "entry": 3, "value": "next"}));
}

#[tokio::test]
async fn the_runbook_corrects_one_key_and_keeps_its_rows() {
    let store = Store::start().await;
    let succeeds = async |arguments: Vec<&str>| {
        let run = finished(store.clusterluck().args(arguments)).await;
        assert!(run.success, "{run:?}");
    };
    store.add("17", 5).await;
    store.add("170", 6).await;
    let note = ["accounts", "note", r#"{"text": "kept", "limit": "1.5"}"#, "17"];
    succeeds(from_runbooks("call <kind> <method> <arguments> --key <key>", &note)).await;

    store.add("170", 1).await;
    succeeds(vec!["durable", "patch", "accounts", "17", r#"{"cents": 50}"#]).await;

    assert_eq!(store.balances().await, [50, 7]);
    assert_eq!(store.exported("accounts/notes").await[0]["value"], "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_revives_no_key_also_after_a_split() {
    const KEYS: usize = 300;
    let (store, words) = (Store::start().await, "import accounts in.csv");
    store.write("in.csv", &table("key,owner,cents", KEYS, |key| format!("{key:03},Ada,1")));
    assert_eq!(counts(&store.data(words).await), [300, 0, 0]);
    assert_eq!(counts(&store.data(words).await), [0, 0, 300]);

    store.node.store().split(0, 2).await.unwrap();
    eventually("the shard has split", async || store.node.store().status().unwrap().shards.len() == 5).await;
    store.data("delete accounts --prefix 0 --yes").await;
    store.write("in.csv", &table("key,owner,cents", KEYS + 1, |key| format!("{key:03},Ada,1")));
    let (answer, has_succeeded) = store.answer(words).await;
    assert_eq!((counts(&answer), &answer["rejected"], has_succeeded), ([1, 0, 200], &json!(100), false));
    assert_eq!(store.balances().await.len(), 201);

    assert_eq!(counts(&store.data(&format!("{words} --id again")).await), [100, 201, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_is_the_same_only_if_its_rows_are() {
    let store = Store::start().await;
    store.node.get(ACCOUNTS).key("ada").note("a".to_owned(), 1.into()).timeout(PATIENCE).await.unwrap();
    store.data("export accounts --with-rows --to all").await;
    assert_eq!(counts(&store.data("import accounts all").await), [0, 1, 0]);

    store.write("all/accounts.notes.jsonl", r#"{"key":"ada","entry":0,"value":"b"}"#);
    assert_eq!(store.problem("import accounts all", "another state").await, json!([1, null]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_without_its_key_column_names_the_option_for_that_file() {
    let store = Store::start().await;
    store.write("in.csv", "id,owner,cents\n7,Ada,1\n");
    store.write("notes.csv", "id,value\n7,y\n");
    store.problem("import accounts in.csv --key-column id --rows notes=notes.csv", "--rows-key-column").await;

    store.write("in.csv", "7;Ada;1\n");
    store.write("notes.csv", "y,7\n");
    store.problem("import accounts in.csv", "--columns").await;
    store.data("import accounts in.csv --columns key,owner,cents --rows notes=notes.csv --columns notes=value,key").await;
    assert_eq!(
        (store.balances().await, &store.exported("accounts/notes").await[0]["value"]),
        (vec![1], &json!("y"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_argument_is_named_by_its_column() {
    let store = Store::start().await;
    store.write("in.csv", "key,text,limit\nada,a,1.00000000000000000000000000000001\n");
    assert_eq!(
        store.problem("import accounts in.csv --method note --id may", "rounded").await,
        json!([2, "limit"])
    );
}
