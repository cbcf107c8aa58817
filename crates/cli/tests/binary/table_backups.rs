//! Backups, exports and imports of tables, and values from standard input.

use serde_json::{Value, json};

use crate::guide::from_runbooks;
use crate::support::{Node, Place, Run, piped};

fn file(place: &Place, name: &str, content: &str) -> String {
    place.private_file(name, content).display().to_string()
}

async fn with_input(place: &Place, node: &Node<'_>, arguments: &[&str], input: &str) -> Run {
    piped(place.towards(&node.port).args(arguments), input.as_bytes()).await
}

/// The exported lines, without their expiry times. Each line says whether it had any.
async fn exported(node: &Node<'_>, table: &str) -> Vec<Value> {
    let run = node.run(&["table", table, "export"]).await;
    assert!(run.success, "{run:?}");
    let parse = |line| {
        let mut line: Value = serde_json::from_str(line).unwrap();
        line["expires_at_ms"] = line["expires_at_ms"].is_array().into();
        line
    };
    run.out.lines().map(parse).collect()
}

#[tier::slow]
#[tokio::test]
async fn a_backup_restores_fields_concurrent_values_ttls_and_a_value_that_is_uploaded_in_parts() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people", "--table", "restored"]).await;
    let mut lines: Vec<Value> =
        (0..300).map(|row| json!({"row": format!("user:{row}"), "values": [row]})).collect();
    lines.extend([
        json!({"row": "user:0", "values": ["the last line of a key wins"]}),
        json!({"row": [255, 0], "field": "email", "values": ["one", "other"]}),
        json!({"row": "session", "values": [true], "expires_at_ms": [u64::MAX / 2]}),
        json!({"row": "expired", "values": [true], "expires_at_ms": [1]}),
        json!({"row": "large", "values": ["x".repeat((1 << 20) + 1)]}),
    ]);
    let lines: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let imported = with_input(&place, &ash, &["table", "people", "import", "-"], &lines).await;
    assert_eq!(imported.document()["data"], json!({"keys": 304, "expired": 1, "claimed": 0}), "{imported:?}");
    assert_eq!(
        ash.data(&["table", "people", "get", "user:0"]).await[0]["values"],
        json!(["the last line of a key wins"])
    );

    let backup = file(&place, "people.backup", "replaced");
    assert_eq!(
        ash.data(&from_runbooks("table <name> backup <file>", &["people", &backup])).await,
        json!({"keys": 303})
    );
    assert_eq!(
        ash.data(&from_runbooks("table <name> restore <file>", &["restored", &backup])).await["keys"],
        303
    );
    let restored = exported(&ash, "restored").await;
    assert!(restored == exported(&ash, "people").await);
    assert!(restored.contains(
        &json!({"row": [255, 0], "field": "email", "values": ["one", "other"], "expires_at_ms": false})
    ));
    assert!(restored.contains(&json!({"row": "session", "values": [true], "expires_at_ms": true})));

    ash.change(&["table", "people", "clear", "--yes"]).await;
    assert!(exported(&ash, "people").await.is_empty());
}

#[tier::slow]
#[tokio::test]
async fn a_key_with_many_large_values_is_imported_backed_up_and_restored() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people", "--table", "restored"]).await;
    let line = json!({"row": "ada", "values": vec!["x".repeat(3_400); 400]}).to_string();
    let imported = with_input(&place, &ash, &["table", "people", "import", "-"], &line).await;
    assert!(imported.success, "{imported:?}");
    let backup = file(&place, "people.backup", "");
    ash.data(&["table", "people", "backup", &backup]).await;
    ash.data(&["table", "restored", "restore", &backup]).await;
    assert_eq!(exported(&ash, "restored").await[0]["values"].as_array().unwrap().len(), 400);
}

/// Each side of a partition may have filled the key.
#[tier::slow]
#[tokio::test]
async fn a_key_that_does_not_fit_is_named_and_all_others_are_loaded() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let lines = [("before", 1), ("large", (2 << 20) + 1), ("after", 1)]
        .map(|(row, bytes)| format!("{}\n", json!({"row": row, "values": vec!["x".repeat(bytes); 2]})));
    let run = with_input(&place, &ash, &["table", "people", "import", "-"], &lines.concat()).await;
    let data = &run.document()["data"];
    assert!(!run.success && data["keys"] == 2, "{run:?}");
    assert_eq!([&data["incomplete"][0]["line"], &data["incomplete"][0]["row"]], [&json!(2), &json!("large")]);
    let lines = exported(&ash, "people").await;
    for (row, values) in [("before", 2), ("large", 1), ("after", 2)] {
        let line = lines.iter().find(|line| line["row"] == row).unwrap();
        assert_eq!(line["values"].as_array().unwrap().len(), values, "{row}");
    }
}

#[tokio::test]
async fn bad_input_is_rejected_with_its_line_and_changes_nothing() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people", "--table", "empty"]).await;
    ash.change(&["table", "people", "set", "ada", "countess"]).await;
    let path = file(&place, "people.backup", "");
    ash.data(&["table", "people", "backup", &path]).await;
    let backup = std::fs::read_to_string(&path).unwrap();
    let header = r#"{"clusterluck_backup":1,"table":"people","type":"u64","created_at_ms":0}"#;
    let other_type = format!("{header}\t{:016x}\n", xxhash_rust::xxh3::xxh3_64(header.as_bytes()));
    let good = r#"{"row":"bob","values":[1]}"#;
    for (command, input, cause) in [
        ("restore", &backup[..backup.len() - 2], "line 3: the backup is truncated"),
        ("restore", &backup.replace("ada", "eve"), "line 2: the backup is damaged"),
        ("restore", &other_type, "line 1: the backup has values of type `u64`, and the table has `json`"),
        ("restore", good, "line 1: this is not a backup"),
        ("import", &backup, "line 1: this is a backup"),
        ("import", &format!("{good}\n{{\"row\":"), "line 2: EOF while parsing"),
        ("import", &format!("{good}\n{}", good.replace("bob", "")), "line 2: "),
    ] {
        let failure = ash.run(&["table", "empty", command, &file(&place, "bad", input)]).await.failure();
        assert!(failure.starts_with("nothing was written") && failure.contains(cause), "{failure}");
    }
    assert!(exported(&ash, "empty").await.is_empty());

    ash.change(&["table", "people", "set", "ada", "pioneer"]).await;
    let failure = ash.run(&["table", "people", "restore", &path]).await.failure();
    assert!(failure.contains("the table is not empty"), "{failure}");
    assert_eq!(exported(&ash, "people").await[0]["values"], json!(["pioneer"]));
    ash.data(&["table", "people", "restore", &path, "--overwrite"]).await;
    assert_eq!(exported(&ash, "people").await[0]["values"], json!(["countess"]));

    ash.run(&["table", "missing", "backup", &path]).await.failure();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), backup, "a failed backup replaces no file");
}

#[tokio::test]
async fn a_backup_follows_a_link_and_replaces_neither_a_socket_nor_a_live_table() {
    let place = Place::new();
    let path = |name: &str| place.path().join(name).display().to_string();
    let ash = place.node("ash", &["--table", "people", "--data-dir", &path("data")]).await;
    ash.change(&["table", "people", "set", "ada", "countess"]).await;

    let target = file(&place, "target", "old");
    std::os::unix::fs::symlink(&target, path("link")).unwrap();
    ash.data(&["table", "people", "backup", &path("link")]).await;
    assert!(std::fs::read_to_string(target).unwrap().contains("ada"));
    assert!(std::fs::symlink_metadata(path("link")).unwrap().is_symlink());

    let _socket = std::os::unix::net::UnixListener::bind(path("socket")).unwrap();
    for (name, cause) in [("socket", "not a regular file"), ("data/tables/people.table", "has locked it")] {
        let failure = ash.run(&["table", "people", "export", &path(name)]).await.failure();
        assert!(failure.contains(cause), "{failure}");
    }
}

#[tokio::test]
async fn json_may_begin_with_a_byte_order_mark() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    ash.change(&["table", "people", "set", "argument", "\u{feff}[1]"]).await;
    assert!(
        with_input(&place, &ash, &["table", "people", "set", "piped", "-"], "\u{feff}[1]\r\n").await.success
    );
    let line = "\u{feff}{\"row\":\"imported\",\"values\":[[1]]}\r\n";
    assert!(with_input(&place, &ash, &["table", "people", "import", "-"], line).await.success);
    let values: Vec<Value> =
        exported(&ash, "people").await.iter().map(|line| line["values"].clone()).collect();
    assert_eq!(values, vec![json!([[1]]); 3]);
}

#[tokio::test]
async fn a_value_comes_from_standard_input_and_broken_json_is_never_taken_silently() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let set = ["table", "people", "set", "config", "-"];
    assert!(with_input(&place, &ash, &set, "{\"v\": 2}\n").await.success);
    assert!(with_input(&place, &ash, &set, "{\"v\": 3").await.failure().contains("is not JSON"));
    assert_eq!(exported(&ash, "people").await[0]["values"], json!([{"v": 2}]));
    let run = ash.run(&["table", "people", "set", "config", "{\"v\": 4"]).await;
    assert!(run.success && run.err.contains("looks like JSON"), "{run:?}");
}
