//! Calls that must compile.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use hashring::{HashRing, KeyHasher, LoadFactor, NodeSpec, Ring, Snapshot, Transition};

/// Generic parameters for nodes on `HashRing` would break these calls.
#[test]
fn released_programs_infer_their_types() -> Result<(), Box<dyn Error>> {
    let mut ring = HashRing::new();
    ring.insert(NodeSpec::new(String::from("a")))?;
    ring.insert(NodeSpec::new("b".into()))?;
    ring.insert(NodeSpec::new("c".parse()?))?;
    for member in ring.clone().members() {
        ring.insert(member.into())?;
    }

    let text = String::from("key");
    let list = Vec::from("key");
    let owner = ring.owner(b"key");
    assert_eq!(ring.owner(&text), owner);
    assert_eq!(ring.owner(&list), owner);
    assert_eq!(ring.owner(list), owner);
    assert_eq!(ring.owner(&Bytes::from("key")), owner);

    assert!(ring.remove(&text).is_none());
    assert!(ring.remove(&"a".into()).is_some());
    assert!(ring.remove(&"b".parse()?).is_some());
    assert!(ring.remove(&Arc::new(String::from("c"))).is_some());
    Ok(())
}

#[test]
fn all_rings_take_the_same_keys() -> Result<(), Box<dyn Error>> {
    let ring = Ring::from_nodes(0..100_u8)?;
    let plain = HashRing::from(ring.clone());
    let table = plain.partition_table(8, LoadFactor::percent_over(5))?;
    let transition = Transition::new(plain.clone(), plain.clone())?;
    let slots = Ring::from_slots(KeyHasher::REDIS, 16_384, [(0..=16_383, "a")])?;
    macro_rules! placed {
        ($key:expr) => {
            (
                (plain.token($key), plain.owner($key), ring.owner($key), ring.filter(|_| true).owner($key)),
                Vec::from_iter(plain.replicas($key, 3).chain(plain.replicas_back($key, 3))),
                plain.owner_bounded($key, |_| 0, LoadFactor::percent_over(5)),
                (table.owner($key), transition.owners($key), slots.slot($key)),
            )
        };
    }
    let (text, expected) = (String::from("42"), placed!(b"42"));
    assert_eq!([placed!("42"), placed!(&text), placed!(text.clone())], [(); 3].map(|()| expected.clone()));
    assert_eq!([placed!(42), placed!(42_u8), placed!(42_usize)], [(); 3].map(|()| expected.clone()));
    assert_eq!(placed!(i128::MIN), placed!(i128::MIN.to_string()));
    assert_eq!(placed!(u128::MAX), placed!(u128::MAX.to_string()));
    Ok(())
}

#[test]
fn ring_takes_strings() -> Result<(), Box<dyn Error>> {
    let mut ring: Ring = Ring::new();
    let name = String::from("b");
    ring.insert("a")?;
    ring.insert(name.clone())?;
    ring.insert(("c", 2))?;
    ring.insert(NodeSpec::new("d").zone("north"))?;
    assert_eq!(ring.owner("user:42"), ring.owner(b"user:42"));
    assert_eq!(ring.owner(&name), ring.owner(&Bytes::from("b")));
    assert_eq!(ring.weight_of("c"), Some(2));
    assert_eq!(ring.remove("a").as_deref(), Some("a"));
    assert_eq!(ring.remove(&name), Some(name));
    assert!(!ring.contains("a"));
    Ok(())
}

#[test]
fn addresses_are_placed_like_their_text() -> Result<(), Box<dyn Error>> {
    let texts =
        ["10.0.0.1:80", "[2001:db8::1]:80", "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535"];
    let ring: HashRing<SocketAddr> = texts.into_iter().map(str::parse).collect::<Result<_, _>>()?;
    assert_eq!(ring.fingerprint(), texts.into_iter().collect::<HashRing<_>>().fingerprint());
    assert_eq!(Snapshot::from_bytes(&ring.snapshot().to_bytes())?, ring.snapshot());

    let mut ring: Ring<_> = ring.nodes().copied().collect();
    let address = ring.remove("[2001:db8::1]:80").expect("it was collected");
    ring.insert(address)?;
    assert!(ring.contains(&address));
    Ok(())
}

#[test]
fn ring_takes_the_items_of_borrowed_lists() -> Result<(), Box<dyn Error>> {
    let mut ring: Ring = Ring::new();
    for name in &["a", "b"].map(String::from) {
        ring.insert(name)?;
    }
    for name in &["a", "b"] {
        assert!(ring.remove(name).is_some());
    }
    Ok(())
}
