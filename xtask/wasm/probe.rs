//! Prints results of vclock and hashring, one on each line. `xtask/src/wasm.rs` compares them between two targets.
//!
//! On wasm32, each named JSON form also passes through `JSON.parse` and `JSON.stringify`.

use std::fmt::Debug;

use hashring::{HashRing, KeyHasher, LoadFactor, NodeSpec, Ring, RingError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use uuid::Uuid;
use vclock::json::{self, FromNamed, ToNamed};
use vclock::{ActorCodec, CausalContext, Dot, DvvSet, HlcClock, StampedVClock, TrimPolicy, VClock};

fn main() {
    #[cfg(target_arch = "wasm32")]
    host::report_panics();
    clocks(&[9, 10, 1 << 32, (1 << 53) + 1, u64::MAX - 1, u64::MAX]);
    clocks(&["ash", "10", "9", "", "__proto__", "toJSON", "\"é🌳\u{2028}"].map(String::from));
    clocks(&[Uuid::nil(), Uuid::from_u128(1 << 100), Uuid::max()]);
    sets();
    rings().expect("the rings are valid");
}

fn clocks<A: ActorCodec + Serialize + DeserializeOwned + Clone + Debug>(actors: &[A]) {
    let mut clock = VClock::new();
    let mut context = CausalContext::new();
    let mut stamped = StampedVClock::new();
    let mut hlc = HlcClock::new();
    for (shift, actor) in (0..64).rev().zip(actors.iter().cycle()) {
        let number = u64::MAX >> shift;
        let dot = Dot::new(actor.clone(), number).expect("it is not 0");
        let other = VClock::from_iter([copy(&dot)]);
        show("compare", clock.compare(&other));
        clock.merge(&other);
        context.insert(dot.clone());
        stamped.witness_at(dot, number);
        show("tokens", [copy(&clock).to_token(), copy(&context).to_token(), copy(&stamped).to_token()]);
        show("from a token", VClock::<A>::from_token(&clock.to_token()));
        show("timestamp", hlc.tick(number).map(|stamp| copy(&stamp)));
    }
    show("trimmed", stamped.trim(u64::MAX, &TrimPolicy { min_entries: 1, ..TrimPolicy::default() }));
    show("2^32 entries", VClock::<A>::from_bytes(&[1, 0x80, 0x80, 0x80, 0x80, 0x10]));
}

fn sets() {
    for number in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 10.0, 1e21, 5e-324, f64::MAX] {
        sync_with_a_copy((number, Some(number as f32), json!({ "price": number })));
    }
    for bits in numbers(1_000) {
        sync_with_a_copy((f64::from_bits(bits), bits as f64 / 1e17, f32::from_bits(bits as u32), bits));
    }
}

fn sync_with_a_copy<V: Serialize + DeserializeOwned + PartialEq + Clone + Debug>(value: V) {
    let mut server = DvvSet::new();
    server.write(&VClock::new(), value.clone(), u64::MAX).expect("the counter is 0");
    let mut browser = copy(&server);
    browser.write(&VClock::new(), value, u64::MAX - 1).expect("the counter is 0");
    assert_eq!(
        server.sync_by(&copy(&browser), |mine, theirs| format!("{mine:?}") == format!("{theirs:?}")),
        Ok(true)
    );
    show("set", server);
}

fn rings() -> Result<(), RingError> {
    let nodes = ["10.0.0.1:11211", "10.0.0.2:11211", "10.0.0.3:11212"];
    let weighted =
        || nodes.into_iter().zip([1, 2, 7]).map(|(node, weight)| NodeSpec::new(node).weight(weight));
    let v1 = HashRing::from_nodes(nodes)?;
    show("snapshot", v1.snapshot().to_bytes());
    placements(&v1)?;
    placements(&*Ring::ketama(weighted())?)?;
    placements(&*Ring::nginx(weighted())?)?;
    for hasher in [KeyHasher::REDIS, KeyHasher::KAFKA] {
        let slots = [0..=5_460, 5_461..=10_922, 10_923..=16_383].into_iter().zip(nodes);
        placements(&*Ring::from_slots(hasher, 16_384, slots)?)?;
    }
    Ok(())
}

fn placements(ring: &HashRing<&str>) -> Result<(), RingError> {
    show("fingerprint", ring.fingerprint());
    show("shares", Vec::from_iter(ring.ownerships()));
    let first = ring.nodes().next().expect("it has nodes");
    let mut smaller = ring.clone();
    smaller.remove(first);
    show("moves", ring.diff(&smaller)?);
    let load = |node: &&str| if node == first { 1 << 40 } else { 1 };
    // The hashes choose their algorithm by the length of the key.
    for (length, number) in numbers(1_100).enumerate() {
        let key = Vec::from_iter(number.to_le_bytes().into_iter().cycle().take(length));
        show("owner", (ring.token(&key), ring.owner(&key)));
        show("replicas", Vec::from_iter(ring.replicas(&key, 2)));
        show("bounded", ring.owner_bounded(&key, load, LoadFactor::percent_over(25)));
    }
    Ok(())
}

/// Numbers that are spread over all 64 bits.
fn numbers(count: u64) -> impl Iterator<Item = u64> {
    (1..=count).map(|index| index.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn copy<T: ToNamed + FromNamed + Debug>(value: &T) -> T {
    let text = json::to_string(value).expect("it has a JSON form");
    show("JSON", &text);
    #[cfg(target_arch = "wasm32")]
    let text = host::through_javascript(&text);
    let copy = json::from_str(&text).expect("its copy is valid");
    assert_eq!(format!("{copy:?}"), format!("{value:?}"));
    copy
}

fn show(name: &str, result: impl Debug) {
    let line = format!("{name}: {result:?}");
    #[cfg(target_arch = "wasm32")]
    host::print(&line);
    #[cfg(not(target_arch = "wasm32"))]
    println!("{line}");
}

/// The functions of `run.mjs`.
#[cfg(target_arch = "wasm32")]
mod host {
    #[link(wasm_import_module = "host")]
    unsafe extern "C" {
        safe fn stdout(start: *const u8, length: usize);
        safe fn stderr(start: *const u8, length: usize);
        fn reparse(start: *const u8, length: usize, out: *mut u8, capacity: usize) -> usize;
    }

    pub fn print(line: &str) {
        stdout(line.as_ptr(), line.len());
    }

    pub fn report_panics() {
        std::panic::set_hook(Box::new(|panic| {
            let message = panic.to_string();
            stderr(message.as_ptr(), message.len());
        }));
    }

    pub fn through_javascript(text: &str) -> String {
        let mut out = vec![0; 2 * text.len()];
        // SAFETY: the host writes only into `out`, and throws if the copy does not fit.
        let length = unsafe { reparse(text.as_ptr(), text.len(), out.as_mut_ptr(), out.len()) };
        out.truncate(length);
        String::from_utf8(out).expect("the host writes UTF-8")
    }
}
