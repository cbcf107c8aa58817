//! Many healthy peers that cast to one full server.

use std::collections::HashMap;
use std::time::Duration;

use netkernel::{MemoryNetwork, Net};

use crate::common::{SECOND, id, node, server, settle, small};

const MIB: usize = 1 << 20;

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_crowd_of_casters_at_one_full_server_has_a_window_each_and_loses_nothing() {
    let network = MemoryNetwork::new();
    let (b, mut mailbox) = small(&network, "b", 16).await;
    let (peers, count, bytes) = (24, 300_u32, 16_000);
    let mut casters = Vec::new();
    for number in 0..peers {
        let caster = node(&network, &format!("caster-{number}")).await;
        caster.kernel.dial(&b.local().address, None, SECOND).await.unwrap();
        caster.kernel.connect(&id("b"), &b.local().address);
        casters.push(caster);
    }
    let casting = async {
        let mut tasks = tokio::task::JoinSet::new();
        for caster in &casters {
            let kernel = caster.kernel.clone();
            tasks.spawn(async move {
                for number in 0..count {
                    let mut body = number.to_be_bytes().to_vec();
                    body.resize(bytes, 0);
                    kernel.cast(&id("b"), &server("sink"), body.into(), 600 * SECOND).await.unwrap();
                }
            });
        }
        tasks.join_all().await;
    };
    let receiving = async {
        let mut next = HashMap::new();
        for step in 0..peers * count {
            let (from, body) = mailbox.recv().await.unwrap();
            let expected: &mut u32 = next.entry(from.node.id.clone()).or_default();
            assert_eq!(u32::from_be_bytes(body[..4].try_into().unwrap()), *expected);
            *expected += 1;
            if step % 20 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                for peer in b.peers() {
                    let held = peer.casts_held.bytes;
                    assert!(held <= 2 * MIB + 2 * bytes, "{held} bytes of {}", peer.id);
                }
            }
        }
    };
    tokio::join!(casting, receiving);
    settle().await;
    assert_eq!(b.peers().iter().map(|peer| peer.traffic.casts_refused).sum::<u64>(), 0);
    assert!(b.peers().iter().all(|peer| peer.casts_held.bytes == 0));
    // All of a window is there again, but for what is not worth a frame: a quarter at most.
    tokio::time::sleep(SECOND).await;
    for caster in &casters {
        let spent = caster.kernel.peers()[0].casts_unacknowledged.bytes;
        assert!(spent < MIB / 2, "{spent} bytes of credit are kept back for ever");
    }
}

/// Six senders of large casts keep the mailbox full, and thirty of small ones have their turns all the same.
#[tier::slow]
#[tokio::test(start_paused = true)]
async fn no_caster_of_a_crowd_starves_whatever_its_casts_are() {
    let network = MemoryNetwork::new();
    let (b, mut mailbox) = small(&network, "b", 16).await;
    let mut casters = Vec::new();
    for number in 0..36 {
        let caster = node(&network, &format!("caster-{number}")).await;
        caster.kernel.dial(&b.local().address, None, SECOND).await.unwrap();
        caster.kernel.connect(&id("b"), &b.local().address);
        casters.push(caster);
    }
    let mut tasks = tokio::task::JoinSet::new();
    for (number, caster) in casters.iter().enumerate() {
        let kernel = caster.kernel.clone();
        let mut body = (number as u32).to_be_bytes().to_vec();
        body.resize(if number < 6 { 16_000 } else { 600 }, 0);
        tasks.spawn(async move {
            while kernel.cast(&id("b"), &server("sink"), body.clone().into(), 60 * SECOND).await.is_ok() {}
        });
    }
    // What each had sent at first is taken in ten seconds.
    for second in 0..20 {
        let mut taken = [0; 36];
        for _ in 0..1_000 {
            for (_, body) in std::iter::from_fn(|| mailbox.try_recv().ok()).take(3) {
                taken[u32::from_be_bytes(*body.first_chunk().unwrap()) as usize] += 1;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(second < 10 || taken.iter().all(|taken| *taken > 0), "second {second}: {taken:?}");
    }
    assert!(std::iter::from_fn(|| tasks.try_join_next()).next().is_none(), "a cast failed");
}
