use std::io::ErrorKind;

use netkernel::{Address, Connection, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::idle;
use crate::{Machine, Nodes, Result, SECOND, World, run};

/// A connection from c1 to c2. The test itself reads and writes both ends.
async fn connected(world: &World) -> Result<(Nodes<Machine>, Connection, Connection)> {
    let nodes = idle(world, 2).await?;
    let address = Address::new("c2", 80)?;
    let transport = |name| nodes.on(name, |machine| async move { machine.transport() });
    let (c1, c2) = (transport("c1").await?, transport("c2").await?);
    let mut listener = c2.bind(&address).await?;
    let near = c1.connect(&address).await?;
    let far = listener.accept().await?;
    Ok((nodes, near, far))
}

/// The next byte, or `TimedOut` after a simulated minute.
async fn next(connection: &mut Connection) -> std::result::Result<u8, ErrorKind> {
    timeout(60 * SECOND, connection.read.read_u8())
        .await
        .map_err(|_| ErrorKind::TimedOut)?
        .map_err(|error| error.kind())
}

#[test]
fn the_network_passes_the_suite_for_transports() {
    run(0..4, |world| async move {
        let nodes = idle(&world, 1).await?;
        let address = Address::new("c1", 0)?;
        let suite = nodes.on("c1", |machine| async move {
            netkernel::testing::transport(&machine.transport(), &address).await;
        });
        Ok(suite.await?)
    });
}

#[tier::slow]
#[test]
fn a_partition_holds_bytes_back_until_it_heals() {
    run(0..4, |world| async move {
        let (_nodes, mut near, mut far) = connected(&world).await?;
        world.partition(["c1"]);
        near.write.write_all(&[1, 2]).await?;
        far.write.write_all(&[3]).await?;
        assert_eq!([next(&mut near).await, next(&mut far).await], [Err(ErrorKind::TimedOut); 2]);
        world.heal();
        assert_eq!(
            [next(&mut far).await, next(&mut far).await, next(&mut near).await],
            [Ok(1), Ok(2), Ok(3)]
        );
        Ok(())
    });
}

#[test]
fn one_way_and_partial_partitions_block_only_their_directions() {
    run(0..2, |world| async move {
        let (_nodes, mut near, mut far) = connected(&world).await?;
        idle(&world, 1).await?;
        world.partition_partly(["c1", "c3"]);
        world.partition_one_way(["c1"]);
        near.write.write_all(&[1]).await?;
        far.write.write_all(&[2]).await?;
        assert_eq!([next(&mut far).await, next(&mut near).await], [Err(ErrorKind::TimedOut), Ok(2)]);
        world.partition_partly(["c1", "c2"]);
        far.write.write_all(&[3]).await?;
        assert_eq!(next(&mut near).await, Err(ErrorKind::TimedOut));
        Ok(())
    });
}

#[test]
fn a_closed_link_resets_its_connections_and_refuses_new_ones_until_it_heals() {
    run(0..2, |world| async move {
        let (nodes, mut near, _far) = connected(&world).await?;
        let transport = |name| nodes.on(name, |machine| async move { machine.transport() });
        let (c1, address) = (transport("c1").await?, Address::new("c2", 81)?);
        let _listener = transport("c2").await?.bind(&address).await?;
        world.close_link("c1", "c2");
        assert_eq!(next(&mut near).await, Err(ErrorKind::ConnectionReset));
        assert_eq!(
            c1.connect(&address).await.err().map(|error| error.kind()),
            Some(ErrorKind::ConnectionRefused)
        );
        world.heal();
        c1.connect(&address).await?;
        Ok(())
    });
}

#[test]
fn a_peer_sees_a_kill_at_once_and_a_crash_only_after_the_restart() {
    run(0..4, |world| async move {
        let (_nodes, mut near, _far) = connected(&world).await?;
        if world.seed() % 2 == 0 {
            world.kill("c2");
            assert_eq!(next(&mut near).await, Err(ErrorKind::UnexpectedEof));
        } else {
            world.crash("c2");
            near.write.write_all(&[1]).await?;
            assert_eq!(next(&mut near).await, Err(ErrorKind::TimedOut));
            world.restart("c2");
            assert_eq!(next(&mut near).await, Err(ErrorKind::ConnectionReset));
        }
        Ok(())
    });
}

#[test]
fn a_reset_loses_the_bytes_in_flight_and_fails_both_ends() {
    run(0..2, |world| async move {
        let (_nodes, mut near, mut far) = connected(&world).await?;
        near.write.write_all(&[1]).await?;
        world.reset_connections("c2");
        assert_eq!([next(&mut near).await, next(&mut far).await], [Err(ErrorKind::ConnectionReset); 2]);
        assert!(near.write.write_all(&[2]).await.is_err());
        Ok(())
    });
}
