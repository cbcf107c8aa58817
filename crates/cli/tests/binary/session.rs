//! No command: a session, typed at a terminal or piped in.

use std::process::Stdio;

use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::support::{Place, in_time, piped};
use crate::terminal::Terminal;

#[tokio::test]
async fn piped_commands_give_a_document_each() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    // The first lines end, and the text begins, as Windows writes them.
    let lines = "\u{feff}ping\r\n\r\nget 'n2'\nfrobnicate\nget \"n\nhas n1\nexit\nping\n";
    let run = piped(&mut place.towards(&node.port), lines.as_bytes()).await;
    assert!(!run.success && run.err.is_empty(), "{run:?}");
    let documents = run.documents();
    let [ping, get, unknown, quote, has] = documents.as_slice() else { panic!("{documents:?}") };
    assert_eq!(*ping, json!({"ok": true, "data": "pong"}));
    assert_eq!(get["error"]["message"], "'n2' is not defined in this ring.");
    assert_eq!(
        unknown["error"]["message"],
        "unrecognized subcommand 'frobnicate': `help` lists the commands"
    );
    assert_eq!(quote["error"]["message"], "this line has an unterminated quote");
    assert_eq!(*has, json!({"ok": true, "data": true}));
}

#[tokio::test]
async fn a_typed_session_completes_remembers_and_outlives_its_failures() {
    let place = Place::new();
    let node = place.node("node-one", &[]).await;
    let mut command = place.towards(&node.port);
    let state = place.path().join("state");
    let mut terminal = Terminal::run(command.env("XDG_STATE_HOME", &state));
    let lines = [
        ("pi\t\r", "pong"),
        // The id comes from the node itself.
        ("weight no\t\r", "160"),
        ("insert 'an id' 192.0.2.1 1\r", "inserted"),
        ("get an\t\r", "192.0.2.1:1"),
        ("update an\t--we\t7\r", "has weight 7"),
        ("get nobody\r", "'nobody' is not defined in this ring"),
        ("help get\r", "The node's id"),
        ("inspect --help\r", "List every point"),
        // Up four times, over `inspect`, `help` and `get`, to what had to be completed.
        ("\u{1b}[A\u{1b}[A\u{1b}[A\u{1b}[A\r", "has weight 7"),
    ];
    for (keys, answer) in lines {
        // Keys typed before the prompt are not the editor's yet.
        terminal.until("node-one> ").await;
        terminal.type_in(keys);
        terminal.until(answer).await;
    }
    terminal.until("node-one> ").await;
    terminal.type_in("\u{4}");
    let (rest, in_good_order) = terminal.ended().await;
    assert!(in_good_order, "{rest}");
    let history = std::fs::read_to_string(state.join("clusterluck").join("history")).unwrap();
    assert!(history.contains("weight node-one"), "{history}");
}

#[tokio::test]
async fn what_is_piped_in_need_not_be_text() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let run = piped(&mut place.towards(&node.port), b"ping\n\xff\xfe\nping\n").await;
    let documents = run.documents();
    let [before, line, after] = documents.as_slice() else { panic!("{documents:?}") };
    assert_eq!((&before["data"], &after["data"]), (&json!("pong"), &json!("pong")));
    assert!(line["error"]["message"].as_str().unwrap().starts_with("this line is not UTF-8"), "{line}");
    assert!(!run.success);
}

#[tokio::test]
async fn nothing_is_run_for_a_reader_that_is_gone() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    for line in [&b"ping\n"[..], b"get nobody\n"] {
        let mut command = place.towards(&node.port);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        drop(child.stdout.take());
        // It stays open: only that nobody reads can end the session.
        let mut input = child.stdin.take().unwrap();
        input.write_all(line).await.unwrap();
        assert!(in_time(child.wait()).await.unwrap().success());
    }
}

#[tokio::test]
async fn an_interrupt_ends_a_command_and_not_the_session() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let mut command = place.towards(&node.port);
    let state = place.path().join("state");
    command.args(["--timeout", "30m"]).env("XDG_STATE_HOME", &state);
    let mut terminal = Terminal::run(&mut command);
    let session = terminal.child.id().unwrap();
    let signal = |signal| testkit::signal(session, signal).unwrap();
    terminal.until("n1> ").await;
    terminal.type_in("watch\r");
    terminal.until("ctrl-c ends").await;
    signal(Signal::INT);
    terminal.until("n1> ").await;
    // It connects, and is not answered.
    node.signal(Signal::STOP);
    terminal.type_in("ping\r");
    let interrupts = async {
        loop {
            signal(Signal::INT);
            place.run(&["--version"]).await;
        }
    };
    in_time(async {
        tokio::select! {
            _ = terminal.until("interrupted: a change") => {}
            () = interrupts => unreachable!("interrupts go on"),
        }
    })
    .await;
    node.signal(Signal::CONT);
    terminal.until("n1> ").await;
    terminal.type_in("ping\r");
    terminal.until("pong").await;
    terminal.until("n1> ").await;
    // What was typed is kept, though the session be killed.
    signal(Signal::TERM);
    let (rest, in_good_order) = terminal.ended().await;
    assert!(!in_good_order, "{rest}");
    let history = std::fs::read_to_string(state.join("clusterluck").join("history")).unwrap();
    assert!(history.contains("watch\nping\n"), "{history}");
}

#[tokio::test]
async fn a_session_is_not_opened_where_nobody_answers() {
    let place = Place::new();
    let port = place.node("n1", &[]).await.port.clone();
    let (shown, in_good_order) = Terminal::run(&mut place.towards(&port)).ended().await;
    assert!(!in_good_order && shown.contains("error:") && shown.contains("no node answers"), "{shown}");
}

#[tokio::test]
async fn a_terminal_shows_colours_unless_told_not_to() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let (shown, _) = Terminal::run(place.towards(&node.port).arg("inspect")).ended().await;
    assert!(shown.contains("\u{1b}[1m") && shown.contains('█'), "{shown:?}");
    let (shown, _) =
        Terminal::run(place.towards(&node.port).arg("inspect").env("NO_COLOR", "1")).ended().await;
    assert!(!shown.contains('\u{1b}') && shown.contains('█'), "{shown:?}");
    let (shown, _) = Terminal::run(place.towards(&node.port).args(["--json", "ping"])).ended().await;
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["data"], "pong");
}
