//! Registers: conditions, scans and watches.

use durable::{Change, Error};
use sim::SECOND;

use super::notebook::Step::SetRegister;
use super::notebook::on_nodes;

#[tier::slow]
#[test]
fn a_scan_returns_the_keys_of_its_prefix_in_order_over_many_pages() {
    on_nodes(1, |site| async move {
        let steps: Vec<_> = (0..1_200)
            .map(|number| SetRegister(format!("{}{number:04}", number % 12 / 11), number))
            .collect();
        site.call("n1", "ada", steps).await?;
        site.world.run_for(SECOND).await;
        let scan = |app: std::sync::Arc<super::notebook::App>| async move {
            app.store.registers::<u64>("numbers2").set("00001", 0).await?;
            let (mut entries, mut found) =
                (app.store.registers::<u64>("numbers").scan("0").after("00001"), Vec::new());
            while let Some((_, read)) = entries.next().await? {
                found.extend(read.into_value());
            }
            Ok::<_, Error>(found)
        };
        assert_eq!(
            site.on("n1", scan).await??,
            (2..1_200).filter(|number| number % 12 != 11).collect::<Vec<_>>()
        );
        Ok(())
    });
}

#[test]
fn a_watch_reports_every_change_or_that_it_has_missed_some() {
    on_nodes(3, |site| async move {
        let world = site.world.clone();
        let test = |app: std::sync::Arc<super::notebook::App>| async move {
            let numbers = app.store.registers::<u64>("numbers");
            let mut watch = numbers.watch("a").await?;
            numbers.set("b", 0).await?;
            // They share an entry, and each is still reported.
            let written = tokio::join!(numbers.set("a", 1), numbers.set("a", 2), numbers.remove("a"));
            assert!(written.0.is_ok() && written.1.is_ok() && written.2.is_ok());
            for expected in [Some(1), Some(2), None] {
                let Change::Written { key, read } = watch.next().await? else {
                    panic!("a change was missed")
                };
                assert_eq!((key.as_str(), read.into_value()), ("a", expected));
            }
            assert!(tokio::time::timeout(25 * SECOND, watch.next()).await.is_err(), "nothing has changed");
            world.kill("n2");
            assert_eq!(watch.next().await?, Change::Missed);
            Ok::<_, Error>(())
        };
        Ok(site.on("n1", test).await??)
    });
}
