use std::cell::Cell;
use std::fmt::Write as _;
use std::fs;

use clusterluck::host::time_of_day;
use futures_util::future::join_all;
use rust_decimal::Decimal;
use serde_json::json;

use super::{ACCEPT, ACCOUNTS, AccountMethods, PATIENCE, QUOTE, Store};
use crate::support::{Place, eventually};

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_export_beside_transfers_adds_up() {
    const KEYS: usize = 24;
    let store = Store::start().await;
    let mut file = "key,owner,cents\n".to_owned();
    for key in 0..KEYS {
        writeln!(file, "{key},Ada,1000").unwrap();
    }
    store.write("in.csv", &file);
    store.data("import accounts in.csv").await;

    let (accounts, transfers, is_over) = (store.node.get(ACCOUNTS), Cell::new(0), Cell::new(false));
    let transfer = async |caller: usize| {
        for round in (0..).take_while(|_| !is_over.get()) {
            let [from, to] = [0, 1 + round % (KEYS - 1)]
                .map(|step| accounts.key(((caller * 5 + step) % KEYS).to_string()));
            let transfer = store.node.atomically((from.add(-7), to.add(7))).timeout(PATIENCE);
            assert!(transfer.await.unwrap().is_ok());
            transfers.set(transfers.get() + 1);
        }
    };
    let export = async {
        let mut overlapping = 0;
        while overlapping < 8 {
            let before = transfers.get();
            let balances = store.balances().await;
            assert_eq!((balances.len(), balances.iter().sum()), (KEYS, 24_000), "{balances:?}");
            overlapping += u32::from(transfers.get() > before + 4);
        }
        is_over.set(true);
    };
    tokio::join!(join_all((0..4).map(transfer)), export);
}

#[tokio::test(flavor = "multi_thread")]
async fn states_rows_and_runs_are_tables_of_one_folder() {
    let store = Store::start().await;
    let (price, quotes) = (Decimal::new(1050, 2), store.node.get(QUOTE));
    store.add("ada", 5).await;
    store.node.get(ACCOUNTS).key("ada").note("=1+1".to_owned(), price).await.unwrap();
    for key in ["done", "open"] {
        quotes.key(key).start(&price).await.unwrap();
    }
    quotes.key("done").send(ACCEPT, &true).await.unwrap();
    quotes.key("done").result().await.unwrap();
    eventually("the view is set", async || store.exported("workflow:quote").await[1]["view"] == "10.50")
        .await;

    store.data("export accounts workflow:quote --with-rows --format csv --spreadsheet --to all").await;
    let sizes = r#""{""$log"":{""first"":0,""next"":1}}","{""$map"":{""len"":1}}""#;
    assert_eq!(
        store.read("all/accounts.csv"),
        format!("\u{feff}key,owner,cents,notes,limits\n\"ada\",\"\",5,{sizes}\n")
    );
    assert_eq!(store.read("all/accounts.notes.csv"), "\u{feff}key,entry,value\n\"ada\",0,\"'=1+1\"\n");
    assert_eq!(store.read("all/accounts.limits.csv"), "\u{feff}key,entry,value\n\"ada\",7,\"10.50\"\n");
    assert!(
        store
            .read("all/workflow-quote.csv")
            .starts_with("\u{feff}key,status,label,started,ended,result,error,view\n")
    );
    let runs = store.exported("workflow:quote").await;
    let shown = Vec::from_iter(runs.iter().map(|run| json!([run["key"], run["status"], run["result"]])));
    assert_eq!(shown, [json!(["done", "completed", "21.00"]), json!(["open", "waiting", null])]);
    assert_eq!(store.exported("accounts/notes").await, [json!({"key": "ada", "entry": 0, "value": "=1+1"})]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_exports_what_the_store_had_and_a_damaged_one_leaves_the_old_file() {
    let store = Store::start().await;
    for key in ["acme/ada", "acme/bob", "other"] {
        store.add(key, 5).await;
    }
    let then = store.exported("accounts --prefix acme/ --as-stored").await;
    assert_eq!(then[0]["$version"], 1);
    assert_eq!(then.len(), 2);
    store.data("backup store.backup").await;
    store.add("acme/ada", 1).await;
    assert_eq!(store.exported("accounts --prefix acme/ --backup store.backup").await, then);

    let path = store.place.path().join("store.backup");
    let whole = fs::read(&path).unwrap();
    fs::write(store.place.path().join("whole.backup"), &whole).unwrap();
    fs::write(&path, &whole[..whole.len() - 1]).unwrap();
    store.write("out.csv", "old");
    let files = || fs::read_dir(store.place.path()).unwrap().count();
    let before = files();
    for words in [
        "accounts --backup store.backup --to out.csv",
        "acounts --backup whole.backup --to out.csv",
        "accounts/none --to out.csv",
        "accounts acounts --to new",
    ] {
        let failure = store.run(&format!("export {words}")).await.failure();
        assert!(failure.starts_with("nothing was exported"), "{failure}");
        assert_eq!((store.read("out.csv"), files()), ("old".to_owned(), before), "{words}");
    }
}

#[tier::slow]
#[tokio::test]
async fn an_archive_exports_the_states_of_a_time() {
    let place = Place::new();
    let [data, archive] = ["data", "archive"].map(|name| place.path().join(name).display().to_string());
    fs::create_dir(&archive).unwrap();
    let node = place
        .node("ash", &["--durable", "ash", "--data-dir", &data, "--demo-accounts", "--archive", &archive])
        .await;
    let now = || humantime::format_rfc3339_millis(time_of_day()).to_string();
    let is_archived = async |time: &str| {
        let listed = place.run(&["durable", "archive", &archive]).await.document();
        listed["data"]["periods"][0]["until"].as_str().is_some_and(|until| until > time)
    };
    eventually("the archive has begun", async || is_archived("").await).await;
    let mut times = Vec::new();
    for key in ["ada", "ada", "bob", "later"] {
        node.data(&["call", "accounts", "deposit", r#"{"cents":5}"#, "--key", key, "--timeout", "60s"]).await;
        times.push(now());
    }
    eventually("the deposits are archived", async || is_archived(&times[2]).await).await;
    for (time, expected) in times.iter().zip([json!([5]), json!([10]), json!([10, 5])]) {
        let run = place.run(&["durable", "export", "accounts", "--archive", &archive, "--at", time]).await;
        assert_eq!(
            json!(Vec::from_iter(run.documents().iter().map(|row| &row["cents"]))),
            expected,
            "{run:?}"
        );
    }
}
