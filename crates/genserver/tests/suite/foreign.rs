//! Messages in JSON between nodes: for servers that are written in other languages, and from callers that are.

use genserver::{
    Addr, CallError, Config, Cx, Executed, Foreign, FromJson, GenServer, HandleCall, HandleCast, InJson,
    JsonCast, JsonFailure, JsonMessage, JsonRequest, Outcome, ReplyTo, Routes, System, Wire,
};

use crate::common::network::on_each_network;
use crate::common::{Echo, Hold, Lab, Log, Logged, SECOND, Unrouted, Work};

/// Stands for a server in another language: it knows messages by their tags, and all it sees is text.
#[derive(Default)]
struct Snake {
    log: Vec<String>,
}

impl GenServer for Snake {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<JsonRequest>().cast::<JsonRequest>();
    }
}

impl HandleCall<JsonRequest> for Snake {
    async fn call(
        &mut self,
        request: JsonRequest,
        reply: ReplyTo<Result<String, JsonFailure>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(match request.tag.as_str() {
            "echo" => Ok(request.text),
            "logged" => Ok(format!("[{}]", self.log.join(","))),
            "work" => Ok("\"neither true nor false\"".to_owned()),
            tag => Err(JsonFailure::Failed { reason: format!("KeyError: '{tag}'") }),
        })
    }
}

impl HandleCast<JsonRequest> for Snake {
    async fn cast(&mut self, JsonRequest { text, .. }: JsonRequest, _: &mut Cx<Self>) -> Outcome {
        self.log.push(text);
        Outcome::Continue
    }
}

fn json(tag: &str, text: &str) -> JsonRequest {
    JsonRequest { tag: tag.to_owned(), version: None, text: text.to_owned() }
}

#[test]
fn typed_messages_reach_a_server_in_another_language() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("snake", Snake::default()).await.unwrap();
        let snake: Addr<Foreign> = a.system.addr(&b.id(), "snake");
        assert_eq!(snake.call(InJson(Echo(7))).await, Ok(Ok(FromJson(7))));
        for number in 0..3 {
            snake.cast(InJson(Log(number))).await.unwrap();
        }
        assert_eq!(snake.call(InJson(Logged)).await, Ok(Ok(FromJson(vec![0, 1, 2]))));
        let failed = snake.call(InJson(Unrouted)).await.unwrap().unwrap_err();
        assert_eq!(failed.to_string(), "its handler failed: KeyError: 'unrouted'");
        assert_eq!(failed.executed(), Executed::Maybe);
        // Its reply is of another type.
        let error = snake.call(InJson(Work(0))).await.unwrap_err();
        assert_eq!(error.executed(), Executed::Yes, "{error}");
        // Who forgets `InJson` is refused.
        let typed = a.lab_on(&b, "snake").call(Echo(7)).await;
        assert_eq!(typed, Err(CallError::Unsupported { tag: "echo".into(), version: 1 }));
    });
}

#[test]
fn its_calls_are_counted_by_their_tags_and_its_exceptions_as_errors() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("snake", Snake::default()).await.unwrap();
        let snake: Addr<Foreign> = a.system.addr(&b.id(), "snake");
        for tag in ["echo", "boom"] {
            let _reply = snake.call(json(tag, "1")).await.unwrap();
        }
        let totals = b.system.statistics().subject("server", "snake").totals();
        let counted = totals.iter().map(|totals| (totals.operation, totals.errors.get("failed").copied()));
        assert_eq!(counted.collect::<Vec<_>>(), [("echo", None), ("boom", Some(1))]);
    });
}

#[test]
fn a_typed_server_answers_callers_in_another_language() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        let lab: Addr<Foreign> = a.system.addr(&b.id(), "lab");
        assert_eq!(lab.call(json("echo", " 7 ")).await, Ok(Ok("7".to_owned())));
        let accepted = lab.call(JsonCast(json("log", "5"))).await;
        assert_eq!(accepted, Ok(Ok(())));
        assert_eq!(lab.call(json("logged", "null")).await, Ok(Ok("[5]".to_owned())));
        for (message, said) in [
            (
                json("echo", "\"7\""),
                "`echo` version 1 cannot be read: invalid type: string \"7\", expected u64",
            ),
            (json("log", "7"), "`log` is a cast and has no reply: use `cast`"),
            (json("hello", "7"), "`lab` rejects `hello`; it accepts drop@1, echo@1, "),
        ] {
            let refused = lab.call(message).await.unwrap().unwrap_err();
            assert!(refused.to_string().starts_with(said), "{refused}");
            assert_eq!(refused.executed(), Executed::No);
        }
        let refused = lab.call(JsonCast(json("echo", "7"))).await.unwrap().unwrap_err();
        assert_eq!(refused.to_string(), "`echo` is a call and has a reply: use `call`");
        // What happens to a call happens to one in JSON.
        assert_eq!(lab.call(json("drop", "null")).await, Err(CallError::NoReply));
        let held = lab.call(json(Hold::TAG, "null")).timeout(SECOND).await;
        assert!(matches!(held, Err(CallError::Timeout { .. })), "{held:?}");
    });
}

#[test]
fn a_reply_over_the_limit_is_said_to_be_carried_out() {
    on_each_network(|network| async move {
        let (a, _b) = network.pair().await;
        let c = network.start("c", Config::default().reply_bytes_max(100)).await;
        a.connect(&c);
        c.connect(&a);
        c.system.spawn("lab", Lab::default()).await.unwrap();
        let lab: Addr<Foreign> = a.system.addr(&c.id(), "lab");
        for _ in 0..60 {
            assert_eq!(lab.call(JsonCast(json("log", "1"))).await, Ok(Ok(())));
        }
        let lost = lab.call(json("logged", "null")).await.unwrap().unwrap_err();
        assert_eq!(lost.executed(), Executed::Yes);
        assert!(lost.to_string().contains("over the limit of 100: request less data"), "{lost}");
    });
}

#[tokio::test(start_paused = true)]
async fn an_operator_calls_a_server_in_another_language_as_any_other() {
    let system = System::local();
    system.spawn("snake", Snake::default()).await.unwrap();
    let message = |tag, text| JsonMessage { tag, version: None, text };
    system.cast_json("snake", message("log", "1")).unwrap();
    assert_eq!(system.call_json("snake", message("logged", "null"), SECOND).await.unwrap(), "[1]");
    let error = system.call_json("snake", message("hello", "null"), SECOND).await.unwrap_err();
    assert_eq!(error.to_string(), "its handler failed: KeyError: 'hello'");
    let messages = system.messages("snake").unwrap();
    assert!(matches!(&messages[..], [any] if any.tag == "*" && any.call && any.cast && any.shape.is_none()));
}

/// Programs of other releases and in other languages send these bytes.
#[test]
fn a_message_that_is_wrapped_is_the_request_that_it_stands_for() {
    let request = JsonRequest { tag: "echo".to_owned(), version: Some(1), text: "7".to_owned() };
    let bytes = postcard::to_vec(&request).unwrap();
    assert_eq!(bytes, b"\x04echo\x01\x01\x017");
    assert_eq!(postcard::to_vec(&InJson(Echo(7))).unwrap(), bytes);
    assert_eq!(postcard::from_bytes::<InJson<Echo>>(&bytes).unwrap(), InJson(Echo(7)));
    let reply = Ok::<_, JsonFailure>(FromJson(7_u64));
    assert_eq!(postcard::to_vec(&reply).unwrap(), b"\x00\x017");
}
