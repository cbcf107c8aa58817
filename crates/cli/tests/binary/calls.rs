//! `call`, `cast` and `servers <name>`, to a program's own gen_servers.

use clusterluck::Cluster;
use clusterluck::Wire;
use clusterluck::control::{self, JsonMessage};
use clusterluck::genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};
use clusterluck::netkernel::Cookie;
use serde::{Deserialize, Serialize};
use serde_json::json;
use testkit::PATIENCE;

use crate::schemas::assert_valid;
use crate::support::{Place, Run, finished, piped};

/// Answers a text, so many times over.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = String)]
struct Repeat {
    text: String,
    times: usize,
}

#[derive(Serialize, Deserialize, Wire)]
#[wire(version = 2, reply = Result<u128, u128>)]
struct Withdraw(u128);

#[derive(Serialize, Deserialize, Wire)]
struct Deposit(u128);

/// Is never answered.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = ())]
struct Wait;

#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "seconds_left", reply = u64)]
struct SecondsLeft;

#[derive(Default)]
struct Account {
    balance: u128,
    waiting: Vec<ReplyTo<()>>,
}

impl GenServer for Account {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Repeat>().call::<Withdraw>().cast::<Deposit>().call::<Wait>().call::<SecondsLeft>();
    }
}

impl HandleCall<Repeat> for Account {
    async fn call(
        &mut self,
        Repeat { text, times }: Repeat,
        reply: ReplyTo<String>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        // Encoding megabytes would stall the node's heartbeats.
        match times {
            ..1_000 => reply.send(text.repeat(times)),
            _ => tokio::task::block_in_place(|| reply.send(text.repeat(times))),
        }
    }
}

impl HandleCall<Withdraw> for Account {
    async fn call(
        &mut self,
        Withdraw(amount): Withdraw,
        reply: ReplyTo<Result<u128, u128>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(match self.balance.checked_sub(amount) {
            Some(rest) => {
                self.balance = rest;
                Ok(rest)
            }
            None => Err(self.balance),
        })
    }
}

impl HandleCast<Deposit> for Account {
    async fn cast(&mut self, Deposit(amount): Deposit, _: &mut Cx<Self>) -> Outcome {
        self.balance += amount;
        Outcome::Continue
    }
}

impl HandleCall<Wait> for Account {
    async fn call(&mut self, _: Wait, reply: ReplyTo<()>, _: &mut Cx<Self>) -> Outcome {
        self.waiting.push(reply);
        Outcome::Continue
    }
}

impl HandleCall<SecondsLeft> for Account {
    async fn call(&mut self, _: SecondsLeft, reply: ReplyTo<u64>, _: &mut Cx<Self>) -> Outcome {
        let seconds = reply.remaining().unwrap().as_secs();
        reply.send(seconds)
    }
}

/// A program with an account, and the arguments that lead to it.
struct Bank {
    place: Place,
    node: Cluster,
}

impl Bank {
    async fn open() -> Self {
        let place = Place::new();
        let cookie = Cookie::read_file(place.cookie()).unwrap();
        let node = Cluster::builder("bank").cookie(cookie).start().await.unwrap();
        node.spawn("account", Account::default()).await.unwrap();
        Self { place, node }
    }

    fn command(&self, arguments: &[&str]) -> tokio::process::Command {
        let mut command = self.place.towards(&self.node.address().port().to_string());
        // An unoptimised build takes most of a CPU second for megabytes of JSON. On a busy machine that exceeds the default of 5 s.
        command.env("CLUSTERLUCK_TIMEOUT", "100s").args(arguments);
        command
    }

    async fn run(&self, arguments: &[&str]) -> Run {
        finished(&mut self.command(arguments)).await
    }

    async fn piped(&self, arguments: &[&str], input: &[u8]) -> Run {
        piped(&mut self.command(arguments), input).await
    }
}

#[tokio::test]
async fn a_shell_calls_what_rust_calls_and_numbers_stay_exact() {
    let bank = Bank::open().await;
    let most = u128::MAX.to_string();
    let cast = bank.run(&["cast", "account", "deposit", &most]).await;
    assert_eq!(cast.document(), json!({"ok": true}));
    let called = bank.run(&["call", "account", "withdraw", "0"]).await;
    assert_valid("call", &called.document());
    assert_eq!(called.out, format!("{{\n  \"ok\": true,\n  \"data\": {{\n    \"Ok\": {most}\n  }}\n}}\n"));
    let called = bank.run(&["--text", "call", "account", "withdraw@2", &most]).await;
    assert_eq!((called.success, &*called.out), (true, "{\"Ok\": 0}\n"));
    let refused = bank.run(&["call", "account", "withdraw", "1"]).await;
    assert_eq!((refused.success, &refused.document()["data"]), (false, &json!({"Err": 0})));
    assert!(refused.err.is_empty(), "{refused:?}");
    let session = bank.piped(&[], b"call account withdraw 1\nping\ncall account wait -\n").await;
    let documents = session.documents();
    assert_eq!((session.success, documents.len(), &documents[1]["data"]), (false, 3, &json!("pong")));
    assert!(documents[2]["error"]["message"].as_str().unwrap().starts_with("in a session"), "{documents:?}");
}

#[tokio::test]
async fn a_message_may_come_from_standard_input() {
    let bank = Bank::open().await;
    // More than an argument or a pipe can hold.
    let text = "x".repeat(1 << 18);
    let input = json!({"text": text, "times": 2}).to_string();
    let called = bank.piped(&["call", "account", "repeat", "-"], input.as_bytes()).await;
    assert_eq!(called.document()["data"], text.repeat(2));
    for (input, said) in [
        (vec![b' '; (4 << 20) + 1], "standard input exceeds the limit of 4194304 bytes"),
        (vec![0xff], "standard input is not UTF-8"),
        (vec![], "standard input is not valid JSON: EOF while parsing a value"),
    ] {
        let message = bank.piped(&["call", "account", "repeat", "-"], &input).await.failure();
        assert!(message.starts_with(said), "{message}");
    }
}

#[tokio::test]
async fn what_a_server_takes_is_listed() {
    let bank = Bank::open().await;
    let listed = bank.run(&["--text", "servers", "account"]).await;
    let table = "\
how   message         in JSON
cast  deposit@1       u128
call  repeat@1        {\"text\": string, \"times\": u64}
call  seconds_left@1  null
call  wait@1          null
call  withdraw@2      u128
";
    assert_eq!(listed.out, table);
    let listed = bank.run(&["servers", "account", "--on", "bank"]).await.document();
    assert_valid("servers", &listed);
    let deposit = json!({"tag": "deposit", "version": 1, "call": false, "cast": true, "shape": "u128"});
    assert_eq!(listed["data"][0], deposit);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_wrong_with_a_message_is_one_line_that_says_what_to_do() {
    let bank = Bank::open().await;
    let large = r#"{"text": "12345678", "times": 1000000}"#;
    let shown = ": `clusterluck servers account --on bank` lists its messages";
    for (arguments, said) in [
        (
            &["call", "account", "repeat", "Ada"][..],
            r#"the message is not valid JSON: expected value at line 1 column 1; a string needs its own quotes, in a shell '"Ada"'"#,
        ),
        (
            &["call", "account", "repeat", r#"{"text": 5, "times": 1}"#],
            &format!(
                "`repeat` version 1 cannot be read: invalid type: integer `5`, expected a string at line 1 column 10{shown}"
            ),
        ),
        (
            &["call", "account", "withdraw", "-1"],
            &format!("`withdraw` version 2 cannot be read: number out of range at line 1 column 1{shown}"),
        ),
        (&["call", "account", "deposit", "1"], "`deposit` is a cast and has no reply: use `cast`"),
        (&["cast", "account", "withdraw", "1"], "`withdraw` is a call and has a reply: use `call`"),
        (
            &["call", "account", "withdraw@1", "1"],
            "`account` rejects `withdraw@1`; it accepts deposit@1, repeat@1, seconds_left@1, wait@1, withdraw@2",
        ),
        (
            &["call", "acount", "withdraw", "1"],
            "no server `acount` on node `bank`: `clusterluck servers --on bank` lists them",
        ),
        (
            &["call", "account", "repeat", large],
            "`repeat` version 1 was executed, but its reply takes 8000007 bytes, over the limit of 4194304: request \
             less data",
        ),
        (
            &["call", "account", "wait", "--on", "safe"],
            "'safe' is not defined in this ring: `clusterluck nodes` lists the nodes it knows",
        ),
        (&["call", "account", "wait", "--on", "bank", "--key", "k"], "cannot be used with"),
    ] {
        let run = bank.run(&[&["--text"], arguments].concat()).await;
        let line = run.error_line();
        assert!(line.contains(said), "{arguments:?}: {line}");
    }
}

/// `--timeout` also limits the handshake, so a short one would race with that.
#[tokio::test]
async fn a_call_has_the_timeout_of_its_command_and_says_that_it_may_have_been_executed() {
    let bank = Bank::open().await;
    let left = bank.run(&["--timeout", "1h", "call", "account", "seconds_left"]).await;
    assert!((3_000..=3_600).contains(&left.document()["data"].as_u64().unwrap()), "{left:?}");

    let cookie = Cookie::read_file(bank.place.cookie()).unwrap();
    let client = control::Client::connect(&bank.node.address(), None, &cookie, PATIENCE).await.unwrap();
    let message =
        JsonMessage { server: "account".into(), tag: "wait".into(), version: None, text: "null".into() };
    let error = client.run(&control::Call { message, wait_ms: 100 }).await.unwrap_err().to_string();
    let said =
        "no reply before the deadline: it was sent, and may have been executed; check before you retry";
    assert!(error.contains(said), "{error}");
}

#[tokio::test]
async fn a_key_finds_its_member_and_the_cookie_goes_by_its_letter() {
    let bank = Bank::open().await;
    let called = bank.run(&["call", "account", "withdraw", "0", "--key", "user:42"]).await;
    assert_eq!(called.document()["data"], json!({"Ok": 0}));
    let cookie = std::fs::read_to_string(bank.place.cookie()).unwrap();
    let (port, cookie) = (bank.node.address().port().to_string(), cookie.trim());
    let call = ["call", "account", "withdraw", "0", "--key", "user:42"];
    for line in [
        [&["-p", &port, "--key", cookie], &call[..]].concat(),
        [&["-p", &port], &call[..], &["-a", cookie]].concat(),
    ] {
        let called = bank.place.run(&line).await;
        assert_eq!(called.document()["data"], json!({"Ok": 0}), "{line:?}");
    }
}
