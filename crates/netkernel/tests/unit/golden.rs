//! The bytes of everything that travels, held to `tests/golden/wire-v1.txt`. A test elsewhere
//! (`tests/suite/second_implementation.rs`) reads the same file with nothing but the page about the wire in hand.

use std::collections::BTreeMap;

use bytes::Bytes;
use netcore::internal::encode_reason;
use netcore::trace::{Trace, TraceContext};
use netcore::{Address, Executed, Incarnation, Node, NodeId, Refusal, Role, ServerName, StreamError};

use crate::proto::credit::{Grant, Load};
use crate::proto::frame::{self, Flags, Head, Kind};
use crate::proto::hello::{self, Answer, Finish, Goaway, Hello, Receives, SessionId, Welcome};

/// Fails unless these are the bytes the file has under this name.
pub(crate) fn assert_bytes(name: &str, bytes: &[u8]) {
    let golden = golden();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(golden.get(name).map(String::as_str), Some(&*hex), "{name}");
}

/// The lines `name = hex` of the file; others are comments.
fn golden() -> BTreeMap<String, String> {
    let text = include_str!("../golden/wire-v1.txt");
    let lines = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" = "));
    lines.map(|(name, hex)| (name.trim().to_owned(), hex.replace(' ', ""))).collect()
}

pub(crate) fn hello(id: &str, role: Role, connection: u64) -> Hello {
    let address = Address::new("10.0.0.7", 7_022).expect("a good address");
    let node = Node { id: NodeId::new(id).expect("a good id"), address, incarnation: Incarnation(300) };
    let receives = Receives { message_bytes: 4 << 20, unfinished_bytes: 8 << 20, unfinished_messages: 1_024 };
    Hello { node, role, instance: 0x0123_4567_89ab_cdef, connection, features: 0, receives }
}

pub(crate) fn welcome() -> Welcome {
    Welcome { hello: hello("b", Role::Node, 5), session: SessionId(77) }
}

fn frame(kind: Kind, flags: Flags, id: u64, head: Option<&Head>, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::put(&mut bytes, kind, flags, id, head, body);
    bytes
}

fn head(destination: u64, ttl_ms: u64, total_bytes: u64) -> Option<Head> {
    Some(Head { destination, ttl_ms, total_bytes, trace: Trace::default() })
}

/// The ids that the W3C's page has for an example.
fn of_a_trace(head: Option<Head>) -> Option<Head> {
    let trace_id = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736_u128.to_be_bytes();
    let trace = TraceContext::new(trace_id, 0x00f0_67aa_0ba9_02b7_u64.to_be_bytes(), 1);
    head.map(|head| Head { trace: Trace::new(trace, ""), ..head })
}

#[test]
fn frames_of_every_kind() {
    let none = Flags::default();
    let refused = Flags::WHOLE.with(Flags::REFUSED);
    let takes_stream = Flags::WHOLE.with(Flags::STREAM);
    let given_up = StreamError::Aborted { reason: "why".into() };
    let large = 1 << 63 | 1;
    let grant = Grant {
        server: ServerName::new("sink").expect("a good name"),
        load: Load { messages: 1_024, bytes: 65_536 },
        refused: 2,
    };
    let overloaded = Refusal::Overloaded.to_bytes();
    for (name, bytes) in [
        ("cast", frame(Kind::Cast, Flags::WHOLE, 0, head(1, 0, 2).as_ref(), b"hi")),
        ("cast begun", frame(Kind::Cast, Flags::FIRST, large, head(1, 0, 5).as_ref(), b"abc")),
        ("chunk", frame(Kind::Chunk, Flags::LAST, large, None, b"de")),
        ("chunk of a reply", frame(Kind::Chunk, Flags::LAST.with(Flags::REPLY), 300, None, b"de")),
        ("call", frame(Kind::Call, Flags::WHOLE, 300, head(3, 5_000, 2).as_ref(), b"hi")),
        ("cast of a trace", frame(Kind::Cast, Flags::WHOLE, 0, of_a_trace(head(1, 0, 2)).as_ref(), b"hi")),
        (
            "call of a trace",
            frame(Kind::Call, Flags::WHOLE, 300, of_a_trace(head(3, 5_000, 2)).as_ref(), b"hi"),
        ),
        ("reply", frame(Kind::Reply, Flags::WHOLE, 300, head(0, 0, 2).as_ref(), b"ok")),
        ("reply refused", frame(Kind::Reply, refused, 300, head(0, 0, 1).as_ref(), &overloaded)),
        ("cancel", frame(Kind::Cancel, none, 300, None, b"")),
        ("credit", frame(Kind::Credit, none, 0, None, &grant.encode())),
        ("ping", frame(Kind::Ping, none, 7, None, b"")),
        ("pong", frame(Kind::Pong, none, 7, None, b"")),
        ("define", frame(Kind::Define, none, 1, None, b"sink")),
        ("goaway superseded", frame(Kind::Goaway, none, 0, None, &hello::encode(&Goaway::Superseded))),
        ("goaway closing", frame(Kind::Goaway, none, 0, None, &hello::encode(&Goaway::Closing))),
        ("goaway, all answered", frame(Kind::Goaway, none, 0, None, &hello::goaway(true))),
        ("reset", frame(Kind::Reset, none, large, None, b"")),
        ("reset of a reply", frame(Kind::Reset, Flags::REPLY, 300, None, b"")),
        ("call that takes a stream", frame(Kind::Call, takes_stream, 300, head(3, 5_000, 2).as_ref(), b"hi")),
        ("reply that opens a stream", frame(Kind::Reply, takes_stream, 300, head(0, 0, 2).as_ref(), b"ok")),
        ("data", frame(Kind::Data, Flags::LAST, 300, None, b"hi")),
        ("data of the callee", frame(Kind::Data, Flags::LAST.with(Flags::REPLY), 300, None, b"hi")),
        ("window", frame(Kind::Window, none, 300, None, &[0x80, 0x80, 4])),
        ("abort", frame(Kind::Abort, Flags::REPLY, 300, None, &encode_reason(&given_up))),
        ("keys", frame(Kind::Keys, none, 0, None, &[7; 32])),
        // Its body is passed over: it named other sessions of the pair.
        ("mark", frame(Kind::Mark, none, 0, None, &[0x4d, 0, 0xac, 0x02, 1])),
    ] {
        assert_bytes(name, &bytes);
        let decoded = frame::take(&mut Bytes::from(bytes));
        assert!(matches!(decoded, Ok(Some(_))), "{name} does not decode");
    }
}

#[test]
fn bodies_of_the_handshake_and_refusals() {
    let layer = Refusal::Layer { code: 9, executed: Executed::Maybe, detail: Bytes::from_static(b"why") };
    for (name, bytes) in [
        ("hello", hello::encode(&hello("a", Role::Client, 4))),
        ("welcome", hello::encode(&welcome())),
        ("finish", hello::encode(&Finish::new(vec![SessionId(300)]))),
        ("ready", hello::encode(&Answer::Ready { lost: vec![SessionId(300), SessionId(1)] })),
        ("duplicate", hello::encode(&Answer::Duplicate(Incarnation(301)))),
        ("myself", hello::encode(&Answer::Myself)),
        ("unavailable", hello::encode(&Answer::Unavailable)),
        ("uncertified", hello::encode(&Answer::Uncertified)),
        ("refusal no proc", Refusal::NoProc.to_bytes().to_vec()),
        ("refusal overloaded", Refusal::Overloaded.to_bytes().to_vec()),
        ("refusal no reply", Refusal::NoReply.to_bytes().to_vec()),
        ("refusal foreign ring", Refusal::ForeignRing.to_bytes().to_vec()),
        ("refusal draining", Refusal::Draining.to_bytes().to_vec()),
        ("refusal not allowed", Refusal::NotAllowed.to_bytes().to_vec()),
        ("refusal of a layer", layer.to_bytes().to_vec()),
    ] {
        assert_bytes(name, &bytes);
    }
}
