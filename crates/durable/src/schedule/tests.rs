use croner::Cron;
use jiff::{SignedDuration, civil};

use super::*;

fn ms(time: &str) -> u64 {
    time.parse::<Timestamp>().unwrap().as_millisecond().try_into().unwrap()
}

/// The runs after `from_ms`, each planned just after the one before.
fn runs(schedule: &Schedule, from_ms: u64) -> impl Iterator<Item = Timestamp> {
    std::iter::successors(Some(from_ms), |last_ms| schedule.next(*last_ms, last_ms + 5).unwrap())
        .skip(1)
        .map(|run_ms| Timestamp::from_millisecond(run_ms.try_into().unwrap()).unwrap())
}

fn stored(expression: &str) -> Schedule {
    Schedule(Repeat::Cron { expression: expression.to_owned(), zone: "UTC".to_owned() })
}

#[test]
fn an_interval_keeps_its_phase_and_missed_runs_make_one() {
    let schedule = Schedule::every(Duration::from_millis(100));
    assert_eq!(schedule.next(1_000, 1_003), Ok(Some(1_100)));
    assert_eq!(schedule.next(1_000, 1_750), Ok(Some(1_800)));
    assert_eq!(schedule.next(1_000, 900), Ok(Some(1_100)), "a clock that went back repeats nothing");
}

#[test]
fn a_nightly_run_happens_once_on_the_days_when_clocks_change() {
    for (expression, after_autumn) in
        [("30 2 * * *", "2027-11-01T01:30:00Z"), ("30 2,14 * * *", "2027-10-31T13:30:00Z")]
    {
        let schedule = Schedule::cron(expression, "Europe/Berlin").unwrap();
        let next = |last: &str| schedule.next(ms(last), ms(last) + 5).unwrap().unwrap();
        assert_eq!(next("2027-03-27T20:00:00Z"), ms("2027-03-28T01:00:00Z"), "02:30 does not exist");
        assert_eq!(next("2027-10-31T00:30:00Z"), ms(after_autumn), "02:30 comes twice");
        assert_eq!(next("2027-10-31T01:10:00Z"), ms(after_autumn), "planned in the repeated hour");
    }
}

/// Debian's daemon, for times that are quarters of an hour. It runs a job with a wildcard by the clock, and any other job for
/// the local times that it has not yet passed.
fn daemon(expression: &str, zone: &TimeZone, from: Timestamp, until: Timestamp) -> Vec<Timestamp> {
    const TICK: SignedDuration = SignedDuration::from_mins(15);
    let cron: Cron = expression.parse().unwrap();
    let is_due = |local: civil::DateTime| cron.is_time_matching(&local).unwrap();
    let has_wildcard = expression.split(' ').take(2).any(|field| field.starts_with('*'));
    let (mut now, mut passed, mut runs) = (from, zone.to_datetime(from), Vec::new());
    while now < until {
        now += TICK;
        let local = zone.to_datetime(now);
        let mut has_fixed_time = false;
        while passed < local {
            passed += TICK;
            has_fixed_time |= is_due(passed);
        }
        if if has_wildcard { is_due(local) } else { has_fixed_time } {
            runs.push(now);
        }
    }
    runs
}

#[test]
fn clock_changes_follow_the_rule_of_debian() {
    let zones = [
        "Europe/Berlin",
        "Europe/Dublin",       // Its daylight saving time is negative.
        "America/Havana",      // Skips and repeats the hour after midnight.
        "America/Santiago",    // Goes back into the day before.
        "America/Nuuk",        // Skips the last hour of a Saturday.
        "Australia/Lord_Howe", // Changes by 30 minutes.
        "Pacific/Chatham",     // Changes at 02:45.
        "Antarctica/Troll",    // Changes by two hours.
    ];
    let expressions = [
        "30 2,14 * * *",
        "0,30 0-3 * * *",
        "15 0-23/2 * * *",
        "45 1,2,23 * * *",
        "0 0 * * *",
        "0 0 * * SUN",
        "30 23 * * SAT",
        "*/15 * * * *",
        "30 * * * *",
        "*/30 2 * * *",
        "*/30 23 * * SAT",
        "0 */2 * * *",
    ];
    for name in zones {
        let zone = TimeZone::get(name).unwrap();
        let changes: Vec<_> = zone.following("2025-01-01T00:00:00Z".parse().unwrap()).take(2).collect();
        assert_eq!(changes.len(), 2, "{name} changes its clocks");
        for (change, expression) in
            changes.iter().flat_map(|change| expressions.map(|line| (change.timestamp(), line)))
        {
            let (from, until) =
                (change - SignedDuration::from_hours(6), change + SignedDuration::from_hours(26));
            let schedule = Schedule::cron(expression, name).unwrap();
            let planned: Vec<_> = runs(&schedule, from.as_millisecond().try_into().unwrap())
                .take_while(|run| *run <= until)
                .collect();
            assert_eq!(
                planned,
                daemon(expression, &zone, from, until),
                "`{expression}` in {name} at {change}"
            );
        }
    }
}

#[test]
fn lines_of_other_schedulers_are_stored_in_the_released_syntax() {
    for (line, meaning) in [
        ("0/15 * * * *", "0,15,30,45 * * * *"),
        ("5/20 1/12 * * *", "5,25,45 1,13 * * *"),
        ("/20 ? ? ? ?", "0,20,40 * * * *"),
        ("0 0 * * 1/2", "0 0 * * MON,WED,FRI"),
        ("0 0 */1 * MON", "0 0 * * MON"),
        ("0 0 1 * */1", "0 0 1 * *"),
        ("0 0 ? * 7", "0 0 * * SUN"),
        ("0 22-2 * nov-feb fri-mon", "0 0,1,2,22,23 * 1,2,11,12 0,1,5,6"),
        ("0 22-4/3 * * 7-1", "0 1,4,22 * * 0,1"),
        ("0 0 * January,june Monday-Wednesday", "0 0 * 1,6 1-3"),
        ("0 0 * * Saturday-Sunday", "0 0 * * 0,6"),
        ("\u{feff}# nightly\r\n 0\t3  * * * # backup\r\n", "0 3 * * *"),
        ("@daily #backup", "0 0 * * *"),
        ("0 0/5 14,18 * * ?", "*/5 14,18 * * *"),
        ("0 0 12 1/1 * ? *", "0 12 * * *"),
        ("0 0 12 1/10 FEB/6 ? 2030/1000", "0 0 12 1,11,21,31 2,8 * 2030,3030,4030"),
        ("0 0 12 ? * L", "0 12 * * SAT"),
        ("0 0 12 ? * 1-7", "0 12 * * *"),
        ("0 0 12 ? * 0-2", "0 12 * * SUN-TUE"),
        ("0 0 12 ? * */2", "0 12 * * SUN,TUE,THU,SAT"),
        ("0 15 10 ? * FRI#3", "15 10 15-21 * +FRI"),
        ("0 15 10 ? JAN FRIL", "15 10 25-31 1 +FRI"),
    ] {
        // `next` parses the stored expression as the first release did.
        let first = |schedule| runs(&schedule, ms("2027-01-01T00:00:00Z")).take(40).collect::<Vec<_>>();
        assert_eq!(first(Schedule::cron(line, "UTC").unwrap()), first(stored(meaning)), "{line}");
    }
}

#[test]
fn released_expressions_are_stored_as_they_were_written() {
    for line in [
        " 0  3\t* * * ",
        "@Weekly",
        "0 0 L,15W,LW * *",
        "0 0 * * 5L,1#2",
        "0 0 * * sat-sun",
        "0 0 */2 * 1",
        "0 0 13 * +FRI",
        "0 0 0 * * 2",
        "0 0 0 ? * MON-FRI",
        "0 0 0 1 1 ? 2027-4000/2",
        "*/1 1-59/2,4 * * * 0-7",
    ] {
        assert_eq!(Schedule::cron(line, "UTC"), Ok(stored(line)));
    }
}

#[test]
fn a_stored_quartz_line_keeps_the_weekday_of_crontab() {
    let tuesday = "2027-01-05T12:00:00Z".parse().ok();
    assert_eq!(runs(&stored("0 0 12 ? * 2"), ms("2027-01-01T00:00:00Z")).next(), tuesday);
}

#[test]
fn a_line_may_name_its_zone_or_an_interval() {
    for line in
        ["CRON_TZ=Asia/Tokyo 0 3 * * *", "TZ=Asia/Tokyo\t0 3 * * *", "CRON_TZ=\"Asia/Tokyo\"\n0 3 * * *"]
    {
        assert_eq!(Schedule::cron(line, "UTC"), Schedule::cron("0 3 * * *", "Asia/Tokyo"));
    }
    for (line, period_ms) in [
        ("@every 1d", 86_400_000),
        ("@every PT1M", 60_000),
        ("@every 1h30m", 5_400_000),
        ("@every 1.5s", 1_500),
        ("TZ=UTC @every 90m # sync", 5_400_000),
    ] {
        assert_eq!(Schedule::cron(line, "UTC"), Ok(Schedule(Repeat::Every { period_ms })));
    }
}

#[test]
fn a_rejected_line_names_the_cause_and_the_fix() {
    for (line, reason) in [
        ("", "needs 5 fields"),
        ("* * *", "but has 3"),
        ("0 3 * * * # one\n0 4 * * *", "but has 10"),
        ("61 * * * *", "the minute `61` is invalid: use 0 to 59"),
        ("60/5 * * * *", "the minute `60/5` is invalid"),
        ("*/0 * * * *", "the minute `*/0` is invalid"),
        ("0 24-2 * * *", "the hour `24-2` is invalid"),
        ("0 0 * * 8", "the weekday `8` is invalid"),
        ("0 0 * * 1#L-5#L", "the weekday `1#L-5#L` is invalid"),
        ("0 0 * * ü", "the weekday `ü` is invalid"),
        ("0 0 0 1 1 ? 2040-2030", "the year `2040-2030` is invalid"),
        ("0 0 30 2 *", "matches no future time"),
        ("0 0 0 1 1 ? 1969", "matches no future time"),
        ("0 0/5 12 ? * 2", "write `MON` if the line is from Quartz, and otherwise `TUE`"),
        ("0 0 12 ? * 2", "write `MON` if"),
        ("0 0 9 ? * 1-5", "write `SUN-THU` if the line is from Quartz, and otherwise `MON-FRI`"),
        ("0 0/5 * ? * 2-6 *", "write `MON-FRI` if"),
        ("0 0/5 12 ? * 1,7", "write `SUN,SAT` if"),
        ("0 0/5 10 ? * 6L", "write `FRIL` if"),
        ("0 0/5 10 ? * 6#3", "write `FRI#3` if"),
        ("0 15 10 L-2 * ?", "counts back from the month's end"),
        ("0 12 * * ? *", "put `0` in front"),
        ("0 12 ? * MON *", "put `0` in front"),
        ("0 3 * * MON /usr/bin/backup --all", "remove the command"),
        ("0 3 * * * root backup", "remove the command"),
        ("@daily backup", "remove the command"),
        ("0 3 * * FRI #3", "remove the space before `#3`"),
        ("MAILTO=ops 0 3 * * *", "remove `MAILTO=ops`"),
        ("\"0 3 * * *\"", "remove the quotes"),
        ("H/15 * * * *", "random value"),
        ("0~30 * * * *", "random value"),
        ("@reboot", "when your program starts"),
        ("@nightly", "use `@yearly`"),
        ("@every 0s", "positive interval"),
        ("@every 1", "positive interval"),
    ] {
        let error = Schedule::cron(line, "UTC").unwrap_err();
        let is_named = matches!(&error, ScheduleError::Expression { expression, reason: text }
            if expression == line && text.contains(reason));
        assert!(is_named, "{error}");
    }
    let unknown = Err(ScheduleError::Zone { zone: "Mars/Olympus".to_owned() });
    assert_eq!(Schedule::cron("* * * * *", "Mars/Olympus"), unknown);
    assert_eq!(Schedule::cron("TZ=Mars/Olympus @every 1h", "UTC"), unknown);
}

/// `croner` 5.1.0 takes only the first four, and 5.1.3 only the others.
#[test]
fn a_schedule_runs_whichever_version_of_croner_has_stored_it() {
    for (weekday, portable, days) in [
        ("5-6#1-L", "5-6#L", ["01-29", "01-30"]),
        ("5LL", "5#L", ["01-29", "02-26"]),
        ("5#2L", "5#L", ["01-29", "02-26"]),
        ("fri-sat#1l", "fri-sat#L", ["01-29", "01-30"]),
        ("5-6L", "5-6#L", ["01-29", "01-30"]),
        ("MON-FRI/2L", "MON-FRI/2#L", ["01-25", "01-27"]),
        ("*/6L", "*/6#L", ["01-30", "01-31"]),
    ] {
        let line = format!("0 0 * * {weekday}");
        let first: Vec<String> =
            runs(&stored(&line), ms("2027-01-01T00:00:00Z")).take(2).map(|run| run.to_string()).collect();
        assert_eq!(first, days.map(|day| format!("2027-{day}T00:00:00Z")), "{line}");
        assert_eq!(Schedule::cron(&line, "UTC"), Ok(stored(&format!("0 0 * * {portable}"))));
    }
}

proptest::proptest! {
    /// Earlier releases pass the stored text to `croner`.
    #[test]
    fn earlier_releases_read_a_stored_expression_alike(
        place in 0..7_usize,
        word in "\\+?([*?L]|[0-8]|2030|sun|FRI|JUL)(-([0-8]|2040|SUN|DEC))?(/[0-3])?(L|W|#[0-6L]|#2L)?(,[*1])?",
    ) {
        let mut words = ["0", "30", "2", "13", "*", "SUN", "*"];
        words[place] = &word;
        let line = words.join(" ");
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        let first = |cron: Cron| {
            let next = |last: &Timestamp| clock_changes::next_run(&cron, zone.clone(), *last);
            std::iter::successors("2027-10-30T22:00:00Z".parse().ok(), next).take(12).collect::<Vec<_>>()
        };
        if let Ok(released) = line.parse() {
            proptest::prop_assert_eq!(stored::parse(&line).map(first), Some(first(released)));
        }
        if let Ok(Schedule(Repeat::Cron { expression, .. })) = Schedule::cron(&line, "UTC") {
            proptest::prop_assert_eq!(expression.parse().ok().map(first), stored::parse(&expression).map(first));
        }
    }

    #[test]
    fn an_expression_of_the_released_syntax_keeps_its_runs(
        line in "((\\*|[0-7]|[1-7]-[1-7])(/[2-4])?(,[1-7])? ){4}(\\*|[0-7]|SUN|[0-7]-([0-7]|SUN))(/[2-4])?"
    ) {
        let translated = Schedule::cron(&line, "UTC");
        if line.parse::<Cron>().is_ok() {
            proptest::prop_assert_eq!(translated, Ok(stored(&line)));
        }
    }
}
