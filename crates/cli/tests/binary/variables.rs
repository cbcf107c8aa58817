//! Environment variables as files of variables and templates leave them.

use clusterluck::Builder;
use clusterluck::netkernel::Cookie;
use serde_json::json;

use crate::support::{Place, finished};

#[tokio::test]
async fn quoted_values_are_understood_and_data_lands_in_the_volume() {
    let place = Place::new();
    let [volume, work] = ["the volume", "work"].map(|name| place.path().join(name));
    std::fs::create_dir(&work).unwrap();
    let cookie = std::fs::read_to_string(place.cookie()).unwrap();
    let mut command = place.binary();
    for (name, value) in [
        ("LISTEN", "127.0.0.1:0"),
        ("DATA_DIR", volume.to_str().unwrap()),
        ("COOKIE", cookie.trim()),
        ("TAGS", "a=1,b=2"),
        ("TABLES", "t"),
        ("TLS", ""),
        ("LEAVE_ON_EXIT", "false"),
        ("OUTPUT", "json"),
        ("LOG", "info"),
    ] {
        command.env(format!("CLUSTERLUCK_{name}"), format!("\"{value}\"\r"));
    }
    command.args(["start", "n1", "--stop-on-eof"]).current_dir(&work);
    let mut node = place.started("n1", command).await;
    node.change(&["table", "t", "set", "key", "1"]).await;
    let members = node.data(&["members"]).await;
    assert_eq!(members[0]["tags"], json!({"a": "1", "b": "2"}));
    assert!(volume.join("tables/t.table").exists());
    assert_eq!(std::fs::read_dir(&work).unwrap().count(), 0);
    node.end_input();
    assert!(node.ended().await.0);
}

/// Starting with the empty volume would hide the data that an earlier release has acknowledged.
#[tokio::test]
async fn data_in_a_directory_with_quotes_is_not_abandoned() {
    let place = Place::new();
    std::fs::create_dir(place.path().join("\"data\"")).unwrap();
    let error = rejection(&place, "CLUSTERLUCK_DATA_DIR", "\"data\"").await;
    assert!(error.contains("an earlier start took them for part of the path"), "{error}");
}

#[tokio::test]
async fn a_relative_directory_that_exists_may_have_any_name() {
    let place = Place::new();
    std::fs::create_dir(place.path().join("=")).unwrap();
    let mut command = place.binary();
    command.args(["start", "n1", "--listen", "127.0.0.1:0", "--cookie-file"]).arg(place.cookie());
    command.env("CLUSTERLUCK_DATA_DIR", "=").current_dir(place.path());
    let _node = place.started("n1", command).await;
    assert!(std::fs::read_dir(place.path().join("=")).unwrap().count() > 0);
}

#[tokio::test]
async fn every_variable_rejects_what_no_shell_has_expanded() {
    let place = Place::new();
    let help = place.run(&["start", "--help"]).await.out;
    let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("CLUSTERLUCK_")).collect();
    assert!(names.len() > 20, "{names:?}");
    for name in names.into_iter().chain(["CLUSTERLUCK_COOKIE", "CLUSTERLUCK_LOG"]) {
        let error = rejection(&place, name, "${SETTING}").await;
        assert!(error.contains("was not expanded"), "{error}");
    }
}

#[tokio::test]
async fn the_command_and_a_program_reject_the_same_values_and_show_no_cookie() {
    let (place, cookie) = (Place::new(), Cookie::generate().unwrap().reveal());
    for (name, value) in [
        ("DATA_DIR", "~/data"),
        ("DATA_DIR", "data # the volume"),
        ("DATA_DIR", "file:///data"),
        ("RING", "\"shop\""),
        ("ZONE", "\"rack\""),
        ("LOCKS", "ash birch cedar"),
        ("LEAVE_ON_EXIT", "never"),
        // It also occurs in an argument.
        ("LEAVE_ON_EXIT", "7"),
        ("COOKIE", &format!("{} # secret", &*cookie)),
        ("COOKIE_FILE", &cookie),
    ] {
        let name = format!("CLUSTERLUCK_{name}");
        let of_command = rejection(&place, &name, value).await;
        let of_program = Builder::from_vars([("CLUSTERLUCK_ID", "n1"), (&name, value)]).unwrap_err();
        assert_eq!(of_program.variable, name);
        assert!(!of_command.contains(&*cookie) && !of_program.reason.contains(&*cookie));
    }
}

#[tokio::test]
async fn an_unknown_level_and_a_quoted_home_are_rejected() {
    let place = Place::new();
    rejection(&place, "CLUSTERLUCK_LOG", "warning").await;
    let mut command = place.binary();
    command.args(["--text", "cookie", "new"]).current_dir(place.path()).env_remove("XDG_CONFIG_HOME");
    let run = finished(command.env("HOME", "\"/ada\"")).await;
    assert!(run.error_line().contains("HOME"), "{run:?}");
}

/// The error of `start`, which must name the variable.
async fn rejection(place: &Place, name: &str, value: &str) -> String {
    let mut command = place.binary();
    command.args(["--text", "start", "--stop-on-eof"]).current_dir(place.path());
    if name != "CLUSTERLUCK_LISTEN" {
        command.args(["--listen", "127.0.0.1:0"]);
    }
    let run = finished(command.env("CLUSTERLUCK_ID", "n1").env(name, value)).await;
    assert!(run.error_line().contains(name), "{name}={value}: {run:?}");
    run.error_line().to_owned()
}
