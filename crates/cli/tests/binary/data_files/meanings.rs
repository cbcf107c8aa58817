//! The type decides the columns of an export, no cell is repaired, and a cell with two meanings names its option.

use clusterluck::app::prelude::*;
use serde_json::json;

use super::kinds::{Kept, OldMember, OldPrice, Price, Skipping, new_build, old_build};
use super::{PATIENCE, Store};

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_the_columns_defaults_and_version_of_the_current_type() {
    let store = Store::of(old_build()).await;
    OldPrice { label: "tea".to_owned(), amount: 450 }.put(&store, "tea").await;
    OldMember { nick: "ada".to_owned() }.put(&store, "1").await;
    Skipping { phone: "555".to_owned(), active: true, ..Skipping::default() }.put(&store, "a").await;
    store.data("export prices --to before.csv").await;
    let store = store.deploy(new_build()).await;

    for (kind, file) in [
        ("prices", "key,amount,label,$version\n\"tea\",4500,\"tea\",2\n"),
        ("prices --as-stored", "key,label,amount,$version\n\"tea\",\"tea\",450,1\n"),
        ("members", "key,plan,name,points\n\"1\",\"basic\",\"ada\",0\n"),
        ("skipping", "key,email,phone,tags,active,_key,content,grade\n\"a\",,\"555\",\"[]\",true,,,\"A\"\n"),
        ("shops", "key,discount,opened,city,verified,rent,checked,seal,$other\n"),
        ("payments", "key,type,$other\n"),
    ] {
        assert_eq!(store.printed(&format!("{kind} --format csv")).await, file);
    }
    assert_eq!(
        store.problem("import prices-copy before.csv", "--state-version").await,
        json!([2, "$version"])
    );
    store.data("import prices-copy before.csv --state-version 1").await;
    assert!(Price::shown(&store, Price::COPY, "tea").await.contains("amount: 4500"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_formula_needs_an_option_in_both_directions_and_a_nul_is_named() {
    let store = Store::of(new_build()).await;
    store.write("in.csv", "key,name\n1,'+4420\n2,a;=1\n3,\"a\0b\"\n");
    assert_eq!(store.problem("import members in.csv", "--verbatim").await, json!([2, "name"]));
    store.data("import members in.csv --spreadsheet").await;

    let failure = store.run("export members --to out.csv").await.failure();
    assert!(
        failure.contains("members/1") && failure.contains("`name`") && failure.contains("--spreadsheet"),
        "{failure}"
    );
    assert!(store.printed("members --format csv --verbatim").await.contains("\"+4420\""));
    let guarded = store.printed("members --format csv --spreadsheet").await;
    assert!(
        guarded.starts_with('\u{feff}') && guarded.contains("\"'+4420\"") && guarded.contains("\"a;'=1\"")
    );
    let run = store.run("export members --prefix 3 --to out.csv").await;
    assert!(run.success && run.err.contains("`members/3` has a NUL"), "{run:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_is_no_value_unless_an_option_says_which() {
    let store = Store::of(new_build()).await;
    store.write("in.csv", "key,name,plan,points\n1,,,\n");
    assert_eq!(store.answer("import members in.csv").await.0["problems"].as_array().unwrap().len(), 3);
    assert_eq!(store.problem("import members in.csv", "--fill-nulls").await, json!([2, "name"]));
    store.data("import members in.csv --fill-nulls").await;
    assert_eq!(
        store.exported("members").await,
        [json!({"key": "1", "plan": "basic", "name": "", "points": 0})]
    );

    store.write("in.csv", "key,city,verified\n1,Lyon,\n");
    assert_eq!(store.problem("import shops in.csv", "--fill-nulls").await, json!([2, "verified"]));

    store.write("in.csv", "key,email,phone,content,grade\n1,NULL,,1,A\n2,\\N,x,1,A\n3,,x,1,A\n");
    let words = "import skipping in.csv --null NULL";
    assert_eq!(store.problem(words, "--not-null").await, json!([3, "email"]));
    assert_eq!(store.problem(&format!("{words} --null \\N"), "--not-null ''").await, json!([4, "email"]));
    store.data(&format!("{words} --not-null \\N --not-null=")).await;
    let emails = Vec::from_iter(store.exported("skipping").await.iter().map(|row| row["email"].clone()));
    assert_eq!(emails, [json!(null), json!("\\N"), json!("")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flattened_or_tagged_type_reads_the_cells_of_postgresql_and_names_the_bad_one() {
    let store = Store::of(new_build()).await;
    let header = "key,Discount,opened,city,verified,rent,checked,seal";
    store.write(
        "in.csv",
        &format!("{header}\n1,15,9999-12-31 23:59:59+00,75001,t,\"1,50\",2026-05-06 07:08:09+02,\\x01\n"),
    );
    store.data("import shops in.csv").await;
    let expected = json!({
        "key": "1", "discount": 15, "opened": "9999-12-31T23:59:59Z", "city": "75001", "verified": true, "rent": "1.50",
        "checked": "2026-05-06T05:08:09.000000000+00:00", "seal": "\\x01",
    });
    assert_eq!(store.exported("shops").await, [expected]);

    for (kind, file, column, reason) in [
        ("shops", "key,verified,city,discount\n2,t,x,many\n", "discount", ""),
        ("shops", "key,city,verified,checked\n2,x,maybe,\n", "verified", ""),
        ("shops", "key,city,checked\n2,x,2026-05-06 07:08\n", "checked", "--time-zone"),
        ("shops", "key,city,seal\n2,x,AQ==\n", "seal", "is not bytes"),
        ("shops", "key,city,colour\n2,x,0\n", "colour", "--ignore"),
        ("shops", "key,verified\n2,t\n", "city", "missing"),
        ("payments", "key,verified,until,holder,type\n2,f,soon,7,Card\n", "until", ""),
        ("payments", "key,cents,value,type\n2,1,x,Gold\n", "type", ""),
        ("skipping", "key,content,grade\n2,1,B-\n", "grade", "is none of"),
        ("skipping", "key,content,grade\n2,[1],B\n", "content", "--json-column"),
    ] {
        store.write("in.csv", file);
        assert_eq!(
            store.problem(&format!("import {kind} in.csv"), reason).await,
            json!([2, column]),
            "{file}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flattened_decimal_follows_the_decimal_mark_and_keeps_its_scale() {
    let store = Store::of(new_build()).await;
    for (name, file, option, rent) in [
        ("in.csv", "key;city;rent\n1;1.500;1.500\n", " --decimal-mark ,", "1500"),
        ("in.csv", "key;city;rent\n1;\"1.500\";\"-1.500\"\n", " --decimal-mark ,", "-1500"),
        ("in.jsonl", r#"{"key": "1", "city": "1.500", "rent": "1.500"}"#, " --decimal-mark ,", "1500"),
        ("in.csv", "key,city,rent\n1,1.500,1.50\n", "", "1.50"),
        ("in.jsonl", r#"{"key": "1", "city": "1.500", "rent": 1.50}"#, "", "1.50"),
    ] {
        store.write(name, file);
        store.data(&format!("import shops {name} --replace{option}")).await;
        let row = store.exported("shops").await.remove(0);
        assert_eq!([&row["city"], &row["rent"]], ["1.500", rent], "{file}");
    }
    for (file, column, reason) in [
        ("key;city;rent\n2;x;\"1.500\"\n", "rent", "--decimal-mark"),
        ("key,city,rent\n2,x,1.23457E+17\n", "rent", "spreadsheet"),
        ("key,city\n2,1.23457E+17\n", "city", "spreadsheet"),
    ] {
        store.write("in.csv", file);
        assert_eq!(store.problem("import shops in.csv", reason).await, json!([2, column]), "{file}");
    }
}

const SHELVES: Server<Shelf> = Server::named("shelves");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Shelf {
    #[serde(flatten)]
    stock: std::collections::HashMap<String, u32>,
}

#[clusterluck::server]
impl Shelf {
    async fn empty(&mut self) {
        self.stock.clear();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_order_of_a_flattened_hash_map_is_no_difference() {
    let store = Store::of(App::new().server(SHELVES)).await;
    store.write("in.csv", "key,a,b,c,d,e,f,g,h\n1,1,2,3,4,5,6,7,8\n");
    store.data("import shelves in.csv").await;
    assert_eq!(store.data("import shelves in.csv --id other").await["kept"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_replacement_names_the_line_whose_key_has_changed() {
    let store = Store::of(App::new().server(SHELVES)).await;
    store.write("in.csv", "key,tea\n1,5\n2,6\n");
    store.data("import shelves in.csv --replace --id once").await;
    store.node.get(SHELVES).key("2").empty().timeout(PATIENCE).await.unwrap();
    store.write("in.csv", "key,tea\n1,7\n2,6\n");
    let answer = store.data("import shelves in.csv --replace --id once").await;
    assert_eq!(json!([answer["stored"], answer["repeated"], answer["skipped"][0]["line"]]), json!([1, 1, 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_stays_erased_whichever_other_lines_its_file_has() {
    let store = Store::of(App::new().server(SHELVES)).await;
    let lines = Vec::from_iter((10..30).map(|key| format!("{key},1\n")));
    store.write("in.csv", &format!("key,tea\n{}", lines.concat()));
    store.data("import shelves in.csv").await;
    store.data("delete shelves 29").await;
    store.write("in.csv", "key,tea\n29,1\n");
    assert_eq!(store.problem("import shelves in.csv", "was deleted since").await, json!([2, null]));
    assert_eq!(store.exported("shelves").await.len(), 19);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_title_is_named_and_a_row_above_the_header_is_rejected() {
    let store = Store::of(new_build()).await;
    store.write("in.csv", "apple,Ada,1\nkey,name,points\nleek,Bob,2\n");
    assert_eq!(store.problem("import members in.csv", "--header-line").await, json!([1, null]));
    assert_eq!(store.data("import members in.csv --header-line 2").await["skipped"][0]["line"], 1);

    store.write("in.csv", "Members,,\n\nkey,name,points\nbean,Cy,3\nkey,name,points\n");
    let answer = store.data("import members in.csv").await;
    assert_eq!(
        json!([answer["stored"], answer["skipped"][0]["line"], answer["skipped"][1]["line"]]),
        json!([1, 1, 5])
    );
}

const DIARIES: Server<Diary> = Server::named("diaries");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Diary {
    visits: Option<Log<Visit>>,
}

#[derive(Serialize, Deserialize)]
struct Visit {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    at: std::time::SystemTime,
    #[serde(default = "seven", skip_serializing_if = "is_seven")]
    days: u8,
}

fn seven() -> u8 {
    7
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it")]
fn is_seven(days: &u8) -> bool {
    *days == seven()
}

#[clusterluck::server]
impl Diary {
    async fn visit(&mut self, days: u8) {
        self.visits.get_or_insert_default().push(Visit { note: None, at: std::time::UNIX_EPOCH, days });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_a_first_state_lacks_has_its_type_and_an_unknown_default_is_not_null() {
    let store = Store::of(App::new().server(DIARIES)).await;
    store.node.get(DIARIES).key("a").visit(1).timeout(PATIENCE).await.unwrap();
    store.data("export diaries --with-rows --format csv --to all").await;
    let visits = "key,entry,note,at,days\n\"a\",0,,\"1970-01-01T00:00:00.000000000+00:00\",1\n";
    assert_eq!(store.read("all/diaries.visits.csv"), visits);
    store.data("delete diaries a").await;
    store.data("import diaries all").await;
    assert_eq!(store.printed("diaries/visits --format csv").await, visits);

    store.node.get(DIARIES).key("a").visit(7).await.unwrap();
    assert!(store.run("export diaries/visits --to out.csv").await.failure().contains("leaves `days` out"));
}
