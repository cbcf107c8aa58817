//! Mistakes that need no server to be found.

use std::time::Duration;

use clusterluck::app::App;
use clusterluck_postgres::{Database, Error, Mirrors};

use crate::customers::{CUSTOMERS, names};

#[test]
fn a_name_that_postgresql_would_truncate_or_confuse_is_rejected() {
    let database = Database::new("postgres://localhost/shop").unwrap();
    let is_rejected = |table| matches!(App::new().mirror(table), Err(Error::Table { .. }));
    for table in ["", "_own", "pg_class", "a\0", &"t".repeat(52)] {
        assert!(is_rejected(names(&database, table)), "{table:?}");
    }
    for column in ["", "_version", "name", "a\0", &"c".repeat(64)] {
        assert!(is_rejected(names(&database, "t").key::<i32>(column)), "{column:?}");
    }
    assert!(is_rejected(database.table("t", CUSTOMERS)));
    assert!(!is_rejected(names(&database, &"t".repeat(51)).key::<i32>(&"c".repeat(63))));
}

#[test]
fn a_bad_url_or_setting_is_rejected_without_the_password() {
    for url in [
        "host=localhost password=hunter2",
        "postgres://ada:hunter2@/shop",
        "postgres://ada:a@hunter2@localhost/shop",
        "postgres://ada:hunter2@localhost:port/shop",
        "postgres://ada:hunter2@localhost/shop?colour=red",
        "postgres://ada:hunter2@localhost/shop?sslmode=prefer",
        "postgres://ada:hunter2@localhost/shop?sslmode=allow",
        "postgres://ada:hunter2@localhost/shop?sslrootcert=missing.pem",
        "postgres://ada:hunter2@localhost/shop?sslrootcert=Cargo.toml",
    ] {
        let error = Database::new(url).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
    let builder = || Database::builder("postgres://ada:hunter2@localhost/shop");
    for wrong in
        [builder().connections(0), builder().timeout(Duration::ZERO), builder().check_interval(Duration::MAX)]
    {
        assert!(matches!(wrong.build(), Err(Error::Setting { .. })));
    }
    let database = builder().build().unwrap();
    assert!(!format!("{:?} {database:?} {:?}", builder(), names(&database, "t")).contains("hunter2"));
}
