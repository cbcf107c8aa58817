//! A table backup of release 0.1.2 restores whole. Commit 6fd11cb wrote it, with `clusterluck table people backup`.

use serde_json::{Value, json};

use crate::support::Place;

#[tokio::test]
async fn a_table_backup_of_0_1_2_restores_whole() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let backup = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/0.1.2/people.backup");
    assert_eq!(ash.data(&["table", "people", "restore", backup]).await["keys"], 4);

    let export = ash.run(&["table", "people", "export"]).await;
    let mut lines: Vec<Value> = export.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let expires_at_ms = lines[3].as_object_mut().unwrap().remove("expires_at_ms").unwrap();
    assert!(expires_at_ms[0].as_u64().unwrap().abs_diff(4_102_444_800_000) < 60_000, "{expires_at_ms}");
    let expected = [
        json!({"row": [255, 0], "field": "email", "values": ["one", "other"]}),
        json!({"row": "ada", "values": ["countess"]}),
        json!({"row": "ada", "field": "born", "values": [1815]}),
        json!({"row": "session", "values": [true]}),
    ];
    assert_eq!(lines, expected);
}
