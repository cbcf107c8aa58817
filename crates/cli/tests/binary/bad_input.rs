//! Input that is huge, endless, or reverses the direction of text.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::browser::Browser;
use crate::support::{Node, Place, Run, finished, in_time, line_of, piped, running};
use crate::terminal::Terminal;
use crate::ui::Page;

/// Every character with the Unicode property `Bidi_Control`.
const BIDI: &str =
    "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";

#[track_caller]
fn assert_brief(message: &str, reason: &str) {
    assert!(message.len() < 1_000, "{} bytes for `{reason}`", message.len());
    assert!(message.contains(reason), "{message:?} lacks `{reason}`");
}

#[track_caller]
fn assert_escaped(shown: &str) {
    assert!(!shown.contains(|letter| BIDI.contains(letter)), "{shown:?}");
    assert!(shown.contains(r"\u{61c}") || shown.contains(r"\u061c"), "{shown:?}");
}

/// The binary, with the endless output of a shell command as its input. Limits protect the machine if it reads without end.
fn fed_by(place: &Place, node: &Node<'_>, source: &str) -> Command {
    let script = format!(r#"ulimit -f 262144; ulimit -d 1048576; {source} 2>/dev/null | "$0" "$@""#);
    let mut command = place.binary_by(&["sh", "-c", &script]);
    command.args(["-p", &node.port, "--cookie-file"]).arg(place.cookie());
    command
}

#[tier::slow]
#[tokio::test]
async fn an_error_quotes_only_the_ends_of_an_argument_or_a_variable() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    for long in ["x".repeat(60_000), "é `'\" ".repeat(9_000), "\u{202e}".repeat(20_000)] {
        let string = json!(long).to_string();
        let wrong: &[(&[&str], &str)] = &[
            (&[&long], "lists the commands"),
            (&["get", &long], "at most 255"),
            (&["ping", "--timeout", &long], "from 1ms to 365d"),
            (&["meet", &long], "is not an address"),
            (&["ring", "commit", &long], "cannot read the plan"),
            (&["ring", "plan", "--update", &format!("{long}=1")], "is not defined in this ring"),
            (&["call", "echo", "say", &string], "expected struct Say"),
            (&["call", "echo", &long], "say"),
            (&["table", &long, "get", "a"], "table"),
        ];
        for (arguments, reason) in wrong {
            assert_brief(&node.run(arguments).await.failure(), reason);
            assert_brief(node.run(&[&["--text"], *arguments].concat()).await.error_line(), reason);
        }
    }
    for variable in ["CLUSTERLUCK_TIMEOUT", "CLUSTERLUCK_LOG"] {
        let run = finished(place.towards(&node.port).arg("ping").env(variable, "x".repeat(60_000))).await;
        assert_brief(&run.failure(), variable);
    }
}

#[tier::slow]
#[tokio::test]
async fn an_error_quotes_only_the_ends_of_piped_input_or_of_a_request() {
    let place = Place::new();
    let node = place.node("n1", &["--table", "people"]).await;
    let long = "x".repeat(300_000);
    let wrong: &[(&[&str], String, &str)] = &[
        (&[], long.clone(), "lists the commands"),
        (&["call", "echo", "say", "-"], json!(long).to_string(), "at line 1 column 300002"),
        // A failure is sent with its text, so the whole quotation would not fit into a message.
        (&["call", "echo", "say", "-"], json!(long.repeat(10)).to_string(), "expected struct Say"),
        (&["table", "people", "import", "-"], json!({&long: 1}).to_string(), "at column 300003"),
        (&["ring", "commit", "/dev/stdin"], json!({"data": long}).to_string(), "expected struct Plan"),
    ];
    for (arguments, input, reason) in wrong {
        let mut command = place.towards(&node.port);
        let run = piped(command.env("CLUSTERLUCK_TIMEOUT", "100s").args(*arguments), input.as_bytes()).await;
        assert_brief(&run.failure(), reason);
    }
    let page = Page::at(&node.port, &place, &[]).await;
    let (_, answer) = page.program("POST /call/echo/say", &json!(long).to_string()).await;
    assert_brief(&answer, "expected struct Say");
}

#[tokio::test]
async fn an_endless_input_is_reported_at_its_limit() {
    let place = Place::new();
    let node = place.node("n1", &["--table", "people"]).await;
    let zeros = "cat /dev/zero";
    let endless: &[(&[&str], &str, &str)] = &[
        (&["table", "people", "import", "-"], zeros, "line 1: the line is longer than 50331648 bytes"),
        (&["table", "people", "import", "/dev/stdin"], "yes", "line 1: expected a JSON object"),
        (&["table", "people", "restore", "-"], zeros, "line 1: this is not a backup"),
        (&["ring", "commit", "/dev/stdin"], zeros, "limit of 268435456 bytes"),
        (&["keys", "add", "-"], zeros, "limit of 4096 bytes"),
        (&["call", "echo", "say", "-"], zeros, "limit of 4194304 bytes"),
        (&["proxy", "n1"], zeros, "longer than 65536 bytes"),
    ];
    for (arguments, source, reason) in endless {
        let run = finished(fed_by(&place, &node, source).args(*arguments)).await;
        assert!(!run.success && run.out.contains(reason), "{arguments:?}: {run:?}");
    }
}

#[tokio::test]
async fn a_session_reports_a_long_line_before_its_end_and_stops_at_an_endless_one() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let mut command = place.towards(&node.port);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut session = command.spawn().unwrap();
    let mut input = session.stdin.take().unwrap();
    let mut output = BufReader::new(session.stdout.as_mut().unwrap()).lines();
    let mut shows =
        async |text: &str| while !in_time(output.next_line()).await.unwrap().unwrap().contains(text) {};
    input.write_all(&vec![b'x'; (16 << 20) + 1]).await.unwrap();
    shows("longer than 16777216 bytes").await;
    input.write_all(b"its rest\nping\n").await.unwrap();
    shows("pong").await;

    let piece = vec![0; 1 << 20];
    in_time(async { while input.write_all(&piece).await.is_ok() {} }).await;
    let run = Run::from(session.wait_with_output().await.unwrap());
    assert!(!run.success && run.err.contains("no more commands are read"), "{run:?}");
}

#[tokio::test]
async fn a_node_ignores_a_long_line_and_still_stops_with_its_input() {
    let place = Place::new();
    let mut node = place.node("n1", &[]).await;
    // The last piece of the line must not be taken for a line.
    node.process.send(&format!("{}stay", "x".repeat(2 << 16))).unwrap();
    node.end_input();
    let (is_graceful, log) = node.ended().await;
    assert!(is_graceful && log.matches("longer than 65536 bytes").count() == 1, "{log}");
}

#[tokio::test]
async fn people_see_bidi_controls_escaped_and_programs_get_the_same_value() {
    let place = Place::new();
    let text = format!("a{BIDI}\u{7f}z");
    let id = format!("n{BIDI}");
    let mut node = place.node(&id, &["--table", "people", "--ring", &id]).await;
    let (string, say) = (json!(text).to_string(), json!({"text": text}).to_string());
    node.change(&["table", "people", "set", &text, &string]).await;
    let commands: [&[&str]; 7] = [
        &["call", "echo", "say", &say],
        &["table", "people", "scan"],
        &["table", "people", "export"],
        &["members"],
        &["inspect"],
        &["top", "--count", "1"],
        &["get", &format!("other{BIDI}")],
    ];
    for command in commands {
        for format in ["--text", "--json"] {
            assert_escaped(
                &Terminal::run(place.towards(&node.port).arg(format).args(command)).ended().await.0,
            );
        }
    }
    assert_escaped(&node.run(&["--text", "update", &id, "-w", "7"]).await.out);
    let mut session = Terminal::run(place.towards(&node.port).env("XDG_STATE_HOME", place.path()));
    assert_escaped(&session.until("> ").await);

    let (shown, _) = Terminal::run(place.towards(&node.port).arg("--json").args(commands[0])).ended().await;
    assert_eq!(serde_json::from_str::<Value>(&shown).unwrap()["data"]["text"], text);
    assert_eq!(node.run(&[&["--text"], commands[0]].concat()).await.document()["text"], text);
    assert_eq!(node.data(commands[0]).await["text"], text);
    assert!(node.run(commands[2]).await.out.contains(&text));

    node.end_input();
    assert_escaped(&node.ended().await.1);
}

#[tokio::test]
async fn a_watched_value_reaches_a_program_unchanged() {
    let place = Place::new();
    let node = place.node("n1", &["--table", "people"]).await;
    let text = format!("a{BIDI}\u{7f}z");
    let mut watcher = running(place.towards(&node.port).args(["table", "people", "watch"]));
    // The watch begins at an unknown time.
    let writes = async {
        loop {
            node.change(&["table", "people", "set", "ada", &json!(text).to_string()]).await;
        }
    };
    tokio::select! {
        change = line_of(&mut watcher, "table") => assert_eq!(change["values"][0], text),
        () = writes => {}
    }
}

#[tier::slow]
#[tokio::test]
async fn the_page_escapes_bidi_controls() {
    let place = Place::new();
    let Some(mut browser) = Browser::start(&place).await else { return };
    let id = format!("n{BIDI}");
    let node = place.node(&id, &["--ring", &id]).await;
    let page = Page::at(&node.port, &place, &[]).await;
    browser.open(&format!("{}#/find?key=a", page.url)).await;
    browser.shows(&["1 member", "owned by"]).await;
    let parts = "[...document.querySelectorAll('header, main, [title]')]";
    let shown = browser.run(&format!("{parts}.map(part => part.textContent + part.title).join()")).await;
    assert_escaped(shown.as_str().unwrap());
    // Right-to-left letters need no controls to reorder the text around a name.
    assert_eq!(
        browser.run("getComputedStyle(document.querySelector('#members b')).unicodeBidi").await,
        "isolate"
    );
    browser.close().await;
}
