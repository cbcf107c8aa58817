//! Pages with states, prefixes of text, counts and scans.

use durable::Error;

use super::*;

const PEOPLE: [(&str, &str, &str); 7] = [
    ("acme/1", "Ada", "London"),
    ("acme/2", "Ad\u{10ffff}", "London"),
    ("acme/3", "Ad\0", "London"),
    ("acme/3\0", "Alan", "London"),
    ("acme2/1", "Adam", "Londonderry"),
    ("b", "ada", "London"),
    ("c", "Ada", "Paris"),
];

async fn filled() -> Test {
    let test = app().shards(4).test().start().await.unwrap();
    for (key, name, city) in PEOPLE {
        create(&test, key, name, city).await;
    }
    test
}

fn keys<K>(entries: Vec<(K, String)>) -> Vec<String> {
    entries.into_iter().map(|(_, key)| key).collect()
}

#[tokio::test]
async fn a_text_selects_the_element_after_the_prefix() {
    let test = filled().await;
    let in_london = || test.get(BY_NAME).prefix(&"London");
    assert_eq!(keys(in_london().starts_with("Ad").take(9).await.unwrap()), ["acme/3", "acme/1", "acme/2"]);
    assert_eq!(keys(in_london().starts_with("Ad\0").take(9).await.unwrap()), ["acme/3"]);
    let mut reversed = test.get(BY_NAME).starts_with("Ad").rev().prefix(&"London");
    assert_eq!(keys(reversed.take(9).await.unwrap()), ["acme/2", "acme/1", "acme/3"]);
    assert_eq!(test.get(BY_NAME).starts_with("London").count().await, Ok(6));
    assert_eq!(in_london().starts_with("").count().await, Ok(5));

    let mut numbers = test.get(PAYMENTS).rows("b").starts_with("0");
    assert!(matches!(numbers.count().await, Err(Error::Invalid { .. })));
    assert!(matches!(numbers.take(1).await, Err(Error::Invalid { .. })));
}

#[tokio::test]
async fn a_text_is_found_beside_lists_that_are_too_short_for_it() {
    const PATHS: Index<Customer, Vec<String>> = CUSTOMERS.index("paths", |customer| {
        vec![vec![customer.city.clone()], vec![customer.city.clone(), customer.name.clone()]]
    });
    let test = app().index(PATHS).test().start().await.unwrap();
    create(&test, "1", "Ada", "London").await;
    assert_eq!(test.get(PATHS).prefix(&"London").starts_with("A").count().await, Ok(1));
}

#[tokio::test]
async fn a_page_has_the_state_of_each_entry_and_loads_no_server() {
    let test = filled().await;
    let query = || test.get(BY_NAME).prefix(&"London");
    let mut page = query().with_states(CUSTOMERS);
    let first = page.take(2).await.unwrap();
    let shown =
        Vec::from_iter(first.iter().map(|((_, name), (key, state))| (&name[..], &key[..], &state.name[..])));
    assert_eq!(shown, [("Ad\0", "acme/3", "Ad\0"), ("Ada", "acme/1", "Ada")]);
    let (_, (_, ada)) = &first[1];
    assert_eq!((ada.payments.len(), &ada.greeting[..]), (1, ""), "it has lengths, and `init` has not run");
    assert_eq!(page.count().await, Ok(5), "a count ignores what was read");
    assert_eq!(
        keys(query().after(&page.cursor().unwrap()).take(9).await.unwrap()),
        ["acme/2", "acme/3\0", "b"]
    );

    let other_kind = Server::<Customer>::named("others");
    assert!(matches!(query().with_states(other_kind).take(1).await, Err(Error::Invalid { .. })));
}

#[tokio::test]
async fn large_states_come_in_several_pages() {
    const TEXTS: Server<Text> = Server::named("texts");
    const BY_LENGTH: Index<Text, usize> = TEXTS.index("by_length", |text| vec![text.0.len()]);
    #[derive(Serialize, Deserialize, Wire)]
    struct Text(String);
    #[clusterluck::server]
    impl Text {
        #[create]
        fn create(bytes: usize) -> Self {
            Self("x".repeat(bytes))
        }
    }

    let test = App::new().shards(1).server(TEXTS).index(BY_LENGTH).test().start().await.unwrap();
    let lengths = Vec::from_iter(600_000..600_005);
    for bytes in &lengths {
        test.get(TEXTS).key(bytes.to_string()).create(*bytes).await.unwrap();
    }
    let listed = test.get(BY_LENGTH).with_states(TEXTS).rev().take(9).await.unwrap();
    assert!(listed.iter().map(|(_, (_, text))| text.0.len()).eq(lengths.iter().copied().rev()));
    let scanned = test.get(TEXTS).scan().take(9).await.unwrap();
    assert!(scanned.iter().map(|(_, text)| text.0.len()).eq(lengths));
}

#[tokio::test]
async fn a_scan_has_the_states_in_the_order_of_their_keys() {
    let test = filled().await;
    let all = PEOPLE.map(|(key, name, _)| (key.to_owned(), name.to_owned()));
    for is_reversed in [false, true] {
        let (mut seen, mut cursor) = (Vec::new(), None::<String>);
        loop {
            let scan = test.get(CUSTOMERS).scan();
            let scan = if is_reversed { scan.rev() } else { scan };
            let mut scan = cursor.iter().fold(scan, |scan, cursor| scan.after(cursor));
            let Some((key, customer)) = scan.next().await.unwrap() else { break };
            seen.insert(if is_reversed { 0 } else { seen.len() }, (key, customer.name));
            cursor = scan.cursor();
        }
        assert_eq!(seen, all);
    }
    let scan = || test.get(CUSTOMERS).scan();
    assert_eq!(scan().starts_with("acme/").count().await, Ok(4));
    assert_eq!(scan().range("acme/2".to_owned()..="acme/3".to_owned()).count().await, Ok(2));
    assert_eq!(scan().count_up_to(3).await, Ok(3));
    assert!(matches!(scan().prefix("acme/").take(1).await, Err(Error::Invalid { .. })));
}

#[tokio::test]
async fn a_scan_has_the_rows_of_all_keys() {
    let test = filled().await;
    test.get(CUSTOMERS).key("acme/2").delete().await.unwrap();
    test.get(CUSTOMERS).key("acme/2").guest().await.unwrap();
    for id in 1..600 {
        test.get(CUSTOMERS).key("acme/3").pay(id, -1).await.unwrap();
    }
    let of_acme = || test.get(PAYMENTS).scan().starts_with("acme/");
    let mut expected = vec![("acme/1".to_owned(), (0, 5)), ("acme/3".to_owned(), (0, 5))];
    expected.extend((1..600).map(|id| ("acme/3".to_owned(), (id, -1))));
    expected.push(("acme/3\0".to_owned(), (0, 5)));
    let mut scan = of_acme();
    let mut rows = scan.take(300).await.unwrap();
    rows.extend(of_acme().after(&scan.cursor().unwrap()).take(999).await.unwrap());
    assert_eq!(rows, expected);
    assert_eq!(scan.count().await, Ok(602));
    assert_eq!(test.get(NEWS).scan().count().await, Ok(0));

    assert!(matches!(of_acme().rev().take(1).await, Err(Error::Invalid { .. })));
    for field in ["paymnets", "name"] {
        let rows = test.get(CUSTOMERS).scan_rows::<u64, i64>(field).take(1).await;
        assert!(matches!(rows, Err(Error::Invalid { .. })), "{field}");
    }
}

#[tokio::test]
async fn a_count_of_variants_has_the_order_of_their_declaration() {
    const TICKETS: Server<Ticket> = Server::named("tickets");
    const BY_LEVEL: Index<Ticket, (Level, String)> =
        TICKETS.index("by_level", |ticket| vec![(ticket.0, ticket.1.clone())]);
    #[derive(Clone, Copy, Serialize, Deserialize, clusterluck::SortKey)]
    enum Level {
        Low,
        #[serde(alias = "Middle")]
        Medium,
        High,
    }
    #[derive(Serialize, Deserialize, Wire)]
    struct Ticket(Level, String);
    #[clusterluck::server]
    impl Ticket {
        #[create]
        fn create(level: Level, title: String) -> Self {
            Self(level, title)
        }
    }

    let test = App::new().shards(2).server(TICKETS).index(BY_LEVEL).test().start().await.unwrap();
    let tickets = [
        (Level::Low, "ab"),
        (Level::Medium, "ab"),
        (Level::Medium, "ac"),
        (Level::Medium, "b"),
        (Level::High, "a"),
    ];
    for (key, (level, title)) in tickets.into_iter().enumerate() {
        test.get(TICKETS).key(key.to_string()).create(level, title.to_owned()).await.unwrap();
    }
    let urgent = test.get(BY_LEVEL).range((Level::Medium, "ac".to_owned())..);
    assert_eq!((urgent.count().await, urgent.count_up_to(2).await), (Ok(3), Ok(2)));
    let mut medium = test.get(BY_LEVEL).prefix(&Level::Medium).starts_with("a");
    assert_eq!(medium.count().await, Ok(2));
    assert_eq!(keys(medium.take(9).await.unwrap()), ["1", "2"]);
}
