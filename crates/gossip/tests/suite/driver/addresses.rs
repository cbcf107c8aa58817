//! The addresses by which an operator may name a member.

use std::io::ErrorKind;
use std::sync::Arc;

use gossip::discovery::dns::Lookup;
use gossip::discovery::is_at;
use netkernel::{Address, MemoryNetwork};

use super::common::{id, start};

#[tokio::test(start_paused = true)]
async fn a_member_is_at_every_name_of_its_host_and_at_no_other() {
    let lookup: Lookup = Arc::new(|name| {
        Box::pin(async move {
            match name.host() {
                "alias" => Ok(vec![Address::new("b", name.port()).unwrap()]),
                "unknown" => Err(ErrorKind::NotFound.into()),
                _ => Ok(vec![name]),
            }
        })
    });
    let network = MemoryNetwork::new();
    let a = start(&network, "a", "ring").await;
    let b = start(&network, "b", "ring").await;
    a.gossip.meet(&b.address()).await.unwrap();
    let mut member = a.gossip.view().member(&id("b")).unwrap().clone();

    member.address = "other-interface:7022".parse().unwrap();
    assert_eq!(is_at(&a.kernel, &lookup, &member, &b.address()).await, Ok(true));

    b.stop().await;
    for (advertised, given, expected) in [
        ("b:7022", "alias:7022", Some(true)),
        ("alias:7022", "b:7022", Some(true)),
        ("unknown:7022", "UNKNOWN:7022", Some(true)),
        ("[fd00::1]:7022", "[fd00:0::01]:7022", Some(true)),
        ("b:7022", "alias:7023", Some(false)),
        ("b:7022", "a:7022", Some(false)),
        ("b:7022", "unknown:7022", None),
    ] {
        member.address = advertised.parse().unwrap();
        let found = is_at(&a.kernel, &lookup, &member, &given.parse().unwrap()).await;
        assert_eq!(found.ok(), expected, "{given} for {advertised}");
    }
}
