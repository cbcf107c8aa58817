//! Backups of a busy bank.

use std::sync::{Arc, Mutex};

use clusterluck::Builder;
use clusterluck::app::App;
use clusterluck::durable::{Settings, restore};
use clusterluck::sim::SECOND;
use clusterluck::sim::bank::{self, Account};
use stories::harness::{back_up, open};

use super::one_seed::in_a_world;

#[tier::slow]
#[test]
fn backups_under_load_restore_into_another_size_with_each_payment_once() {
    let files = Arc::<Mutex<Vec<Vec<u8>>>>::default();
    let taken = Arc::clone(&files);
    in_a_world(move |world| {
        let taken = Arc::clone(&taken);
        async move {
            let nodes = stories::bank::start(&world, |settings| settings).await?.nodes;
            (0..10).for_each(|_| nodes.each(|store| bank::load(store.kind("accounts"))));
            world.run_for(SECOND).await;
            for _ in 0..3 {
                let file = nodes.on("n2", |store| async move { back_up(&store).await }).await??;
                taken.lock().unwrap().push(file);
            }
            Ok(())
        }
    });
    let messages = Arc::new(Mutex::new(0));
    for (file, shards) in std::mem::take(&mut *files.lock().unwrap()).into_iter().zip([1, 2, 8]) {
        let (file, messages) = (Arc::new(file), Arc::clone(&messages));
        in_a_world(move |world| {
            let (file, messages) = (Arc::clone(&file), Arc::clone(&messages));
            let service = move |builder: Builder| {
                let (file, messages) = (Arc::clone(&file), Arc::clone(&messages));
                async move {
                    if ::sim::Machine::current().unwrap().name() == "n1" {
                        let contents = restore(
                            &file[..],
                            "/data".as_ref(),
                            &"n1".parse()?,
                            &Settings::default()
                                .shards(shards)
                                .without(clusterluck::durable::Rule::RestoreReadOnly),
                            drop,
                        )?;
                        assert_eq!(contents.keys, 8);
                        *messages.lock().unwrap() += contents.messages;
                    }
                    let accounts = clusterluck::durable::names::Server::named("accounts");
                    let app = App::new().server_with(accounts, clusterluck::durable::Kind::new(Account::new));
                    Ok(open(app, builder).await?.get(accounts))
                }
            };
            async move {
                world
                    .start(2, service)
                    .await?
                    .on("n2", |accounts| async move { bank::audit(&accounts).await })
                    .await?
            }
        });
    }
    assert!(*messages.lock().unwrap() > 0, "no backup has caught a message on its way");
}
