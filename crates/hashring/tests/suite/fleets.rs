//! Other systems' layouts, against the answers of the real programs. `golden/fleets.py` describes the file.

use hashring::{KeyHasher, Ring, Token};
use md5::{Digest, Md5};

/// The fields of the lines that begin with this word.
fn lines(word: &str) -> Vec<Vec<&'static str>> {
    let found = include_str!("../golden/fleets.txt").lines().filter_map(|line| line.strip_prefix(word));
    let lines: Vec<_> = found.map(|line| line.split_whitespace().collect()).collect();
    assert!(!lines.is_empty(), "no line of {word}");
    lines
}

fn keys() -> Vec<String> {
    let shapes = lines("keys").remove(0);
    (0..100_000).map(|number| shapes[number % shapes.len()].replace('#', &number.to_string())).collect()
}

fn digest(answers: impl Iterator<Item = u32>) -> String {
    let answers: Vec<[u8; 4]> = answers.map(u32::to_le_bytes).collect();
    format!("{:032x}", u128::from_be_bytes(Md5::digest(answers.as_flattened()).into()))
}

#[derive(Clone)]
struct Server {
    address: &'static str,
    index: u32,
    is_up: bool,
}

impl hashring::RingNode for Server {
    type Id<'a> = &'a str;

    fn ring_id(&self) -> &str {
        self.address
    }
}

fn compare_owners(program: &str, build: impl Fn(Vec<(Server, u32)>) -> Ring<Server>) {
    let empty = build(Vec::new());
    let tokens: Vec<Token> = keys().iter().map(|key| empty.token(key)).collect();
    for line in lines(program) {
        let mut servers = Vec::new();
        for (index, server) in (0..).zip(&line[2..]) {
            let fields: Vec<&str> = server.split(',').collect();
            let server = Server { address: fields[0], index, is_up: fields.len() == 2 };
            servers.push((server, fields[1].parse().expect("a weight")));
        }
        let ring = build(servers);
        let up = ring.filter(|server| server.is_up);
        let all_up = ring.nodes().all(|server| server.is_up);
        let owners =
            tokens.iter().map(|&token| if all_up { ring.owner_at(token) } else { up.owner_at(token) });
        assert_eq!(digest(owners.map(|owner| owner.expect("a server is up").index)), line[1], "{}", line[0]);
    }
}

#[test]
fn owners_are_those_of_libmemcached() {
    compare_owners("libmemcached", |servers| Ring::ketama(servers).unwrap());
}

#[test]
fn owners_are_those_of_nginx() {
    compare_owners("nginx", |servers| Ring::nginx(servers).unwrap());
}

#[test]
fn slots_are_those_of_redis_and_librdkafka() {
    let keys = keys();
    let hashers = [
        ("redis keyslot", KeyHasher::REDIS),
        ("librdkafka murmur2", KeyHasher::KAFKA),
        ("librdkafka consistent", KeyHasher::CRC32),
    ];
    for (name, hasher) in hashers {
        for line in lines(name) {
            let count = line[1].parse().unwrap();
            let ring = Ring::from_slots(hasher, count, (0..count).map(|slot| (slot..=slot, slot))).unwrap();
            assert_eq!(digest(keys.iter().map(|key| *ring.owner(key).unwrap())), line[0], "{name}");
        }
    }
}

#[test]
fn order_of_colliding_servers_decides_recorded_keys() {
    let keys = keys();
    let check = |program: &str, build: fn(Vec<(&'static str, u32)>) -> Ring<&'static str>| {
        let ring = |case| {
            let line = lines(&format!("{program} {case} ")).remove(0);
            let servers = line[1..].iter().map(|server| server.split_once(',').unwrap());
            build(servers.map(|(address, weight)| (address, weight.parse().unwrap())).collect())
        };
        let one = ring("collision");
        let other = ring("collision-reversed");
        assert_ne!(one, other);
        assert!(keys.iter().any(|key| one.owner(key) != other.owner(key)), "{program}");
    };
    check("libmemcached", |servers| Ring::ketama(servers).unwrap());
    check("nginx", |servers| Ring::nginx(servers).unwrap());
}
