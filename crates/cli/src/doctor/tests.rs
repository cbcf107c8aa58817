//! A healthy cluster, and each thing that can be wrong with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::control::{LinkInfo, MemberInfo, NodeInfo, NodeReport, WatchedEvent};
use clusterluck::metrics::{Kind, Metric, Sample};
use clusterluck::netkernel::Address;
use tokio::time::Instant;

use super::*;
use crate::args::Options;
use crate::survey::{RecordedEvent, Reported, Surveyed};

const IDS: [&str; 5] = ["ash", "birch", "cedar", "dogwood", "elm"];

fn node(id: &str) -> NodeInfo {
    NodeInfo { id: id.to_owned(), host: id.to_owned(), port: 7022 }
}

fn member(id: &str) -> MemberInfo {
    MemberInfo {
        node: node(id),
        status: "member".to_owned(),
        connected: true,
        incarnation: 1,
        weight: 160,
        zone: Some(format!("zone-{id}")),
        version: 1,
        round_trip_us: Some(100),
        tags: BTreeMap::new(),
        liveness: "alive".to_owned(),
    }
}

fn link(id: &str) -> LinkInfo {
    LinkInfo {
        id: id.to_owned(),
        connected: true,
        round_trip_us: Some(100),
        queued_messages: 0,
        queued_bytes: 0,
        sent: 5,
        received: 5,
        dropped: 7,
        sessions: 1,
        role: Some("node".to_owned()),
    }
}

fn said(id: &str) -> Reported {
    let others = IDS.iter().filter(|other| **other != id);
    Reported {
        status: clusterluck::control::NodeStatus::default(),
        report: NodeReport {
            node: node(id),
            incarnation: 1,
            release: "0.1.6".to_owned(),
            ring: Some("r".to_owned()),
            members: 5,
            uptime_ms: 3_600_000,
            links: others.map(|other| link(other)).collect(),
        },
        members: IDS.iter().map(|id| ((*id).to_owned(), member(id))).collect(),
        fingerprint: "080fe2d9".to_owned(),
        metrics: Vec::new(),
        events: Vec::new(),
        at: Instant::now(),
        place: None,
    }
}

fn healthy() -> Survey {
    let surveyed = |id: &&str| {
        ((*id).to_owned(), Surveyed { node: node(id), said: Some(said(id)), has_rejected: false })
    };
    let members = IDS.iter().map(surveyed).collect();
    let way = Options::local(&Address::new("ash", 7022).expect("it is an address"), "cookie".into());
    Survey {
        ring: "r".to_owned(),
        by: "ash".to_owned(),
        way,
        at: Instant::now(),
        members,
        workflows: Vec::new(),
    }
}

impl Survey {
    fn of(&mut self, id: &str) -> &mut Reported {
        self.members.get_mut(id).and_then(|member| member.said.as_mut()).expect("it answers")
    }

    /// How all that answer see a member.
    fn seen(&mut self, id: &str, change: impl Fn(&mut MemberInfo)) {
        let members = self.members.values_mut().filter_map(|member| member.said.as_mut());
        members.filter_map(|said| said.members.get_mut(id)).for_each(change);
    }

    fn ends(&mut self, id: &str) {
        self.members.get_mut(id).expect("it is a member").said = None;
    }
}

impl Reported {
    fn measures(&mut self, name: &str, labels: &[&str], value: f64) {
        let labels = labels.iter().map(|label| ("label".to_owned(), (*label).to_owned())).collect();
        let samples = vec![Sample { labels, value }];
        let (name, help) = (format!("clusterluck_{name}"), String::new());
        self.metrics.push(Metric { name, kind: Kind::Gauge, help, samples });
    }

    fn tells(&mut self, event: &str, node: &str, age: Duration) {
        let age_ms = u64::try_from(age.as_millis()).expect("it is no age of the world");
        let (event, node) = (event.to_owned(), Some(node.to_owned()));
        let event = Arc::new(WatchedEvent { age_ms, event, node, details: BTreeMap::new() });
        self.events.push(RecordedEvent { at: self.at, event });
    }
}

/// The findings after this fault in a healthy cluster, each as its code and message.
fn found(wrong: impl Fn(&mut Survey)) -> Vec<(&'static str, String)> {
    let mut now = healthy();
    wrong(&mut now);
    let findings = examine(Surveys { now: &now, before: Some(&healthy()) });
    findings.into_iter().map(|finding| (finding.code, finding.found.says)).collect()
}

fn one(code: &'static str, says: &str) -> Vec<(&'static str, String)> {
    vec![(code, says.to_owned())]
}

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(found(|_| {}), []);
    let now = healthy();
    assert_eq!(examine(Surveys { now: &now, before: None }), []);
    assert_eq!(passed(&[]).len(), CHECKS.len() + layers::CODES.len());
}

#[test]
fn a_node_that_restarts_starts_or_has_just_been_inserted_is_only_a_warning() {
    let restarts = found(|survey| {
        survey.ends("elm");
        survey.seen("elm", |elm| {
            elm.status = "draining".to_owned();
            elm.liveness = "down".to_owned();
            elm.connected = false;
        });
        survey.of("ash").tells("goodbye", "elm", MINUTE);
    });
    assert_eq!(restarts, one("absent", "elm has stopped or has yet to start, and was not checked"));
    let inserted = found(|survey| {
        survey.ends("elm");
        survey.seen("elm", |elm| {
            elm.status = "joining".to_owned();
            elm.liveness = "unknown".to_owned();
            elm.connected = false;
        });
        survey.of("ash").tells("link_unreachable", "elm", MINUTE / 2);
    });
    assert_eq!(inserted, one("absent", "elm has stopped or has yet to start, and was not checked"));
}

#[test]
fn who_does_not_answer_is_silent_or_down() {
    let silent = found(|survey| survey.ends("elm"));
    assert_eq!(silent, one("silent", "elm does not answer"));
    let down = found(|survey| {
        survey.ends("elm");
        survey.seen("elm", |elm| elm.liveness = "down".to_owned());
        survey.of("ash").tells("member_down", "elm", 5 * MINUTE);
    });
    assert_eq!(down, one("down", "elm has been down for 5m 0s"));
}

#[test]
fn who_was_started_with_another_cookie_is_found_whatever_it_was_before() {
    for (status, liveness) in [("draining", "down"), ("member", "down"), ("joining", "unknown")] {
        let started = found(|survey| {
            survey.ends("elm");
            survey.seen("elm", |elm| (elm.status, elm.liveness) = (status.to_owned(), liveness.to_owned()));
            for id in ["ash", "birch"] {
                let failure = "handshake with elm:7022 failed: authentication failed: the cookies differ";
                survey.of(id).measures("link_failure", &["elm", failure], 1.0);
                survey.of(id).tells("link_unreachable", "elm", 5 * MINUTE);
            }
        });
        assert_eq!(started, one("other-cookie", "elm has a different cookie from ash and birch"), "{status}");
    }
}

fn part(survey: &mut Survey, one: &str, other: &str) {
    for (of, seen) in [(one, other), (other, one)] {
        survey.of(of).members.get_mut(seen).expect("it is a member").connected = false;
    }
}

#[test]
fn two_that_do_not_reach_each_other_are_found_though_all_are_alive() {
    let parted = found(|survey| part(survey, "birch", "dogwood"));
    assert_eq!(parted, one("no-way", "birch and dogwood cannot reach each other; both are alive"));
    let cut_off =
        found(|survey| ["ash", "birch", "cedar"].iter().for_each(|other| part(survey, "elm", other)));
    let says = "elm is partitioned from ash, birch and cedar; all are alive";
    assert_eq!(cut_off, one("no-way", says));
    let in_two = found(|survey| {
        for (one, other) in
            ["ash", "birch"].iter().flat_map(|one| ["cedar", "dogwood", "elm"].map(|other| (one, other)))
        {
            part(survey, one, other);
        }
    });
    let says = "ash and birch are partitioned from cedar, dogwood and elm; all are alive";
    assert_eq!(in_two, one("no-way", says));

    let mut survey = healthy();
    part(&mut survey, "birch", "dogwood");
    survey.of("birch").measures("link_failure", &["dogwood", "cannot reach dogwood:7022"], 1.0);
    let finding = &examine(Surveys { now: &survey, before: None })[0].found;
    assert_eq!(
        finding.evidence,
        ["both sides are reachable from ash, cedar and elm", "birch: cannot reach dogwood:7022"]
    );
    assert_eq!(finding.advice, "check connectivity between birch:7022 and dogwood:7022 in both directions");
}

#[test]
fn a_link_of_one_end_is_found() {
    let halved = found(|survey| {
        survey.of("birch").members.get_mut("dogwood").expect("it is a member").connected = false;
    });
    assert_eq!(halved, one("one-way", "dogwood has a link to birch, which has none to dogwood"));
}

#[test]
fn what_takes_too_long_is_found() {
    let inserted = found(|survey| {
        survey.ends("elm");
        survey.seen("elm", |elm| {
            elm.status = "joining".to_owned();
            elm.liveness = "unknown".to_owned();
            elm.connected = false;
        });
        survey.of("ash").tells("link_unreachable", "elm", 5 * MINUTE);
    });
    let says = "elm was inserted, but has never been reachable for 5m 0s";
    assert_eq!(inserted, one("joining-long", says));
    let stopped = found(|survey| {
        survey.ends("elm");
        survey.seen("elm", |elm| {
            elm.status = "draining".to_owned();
            elm.liveness = "down".to_owned();
        });
    });
    let says = "elm has stopped gracefully, and has not restarted for 1h 0m";
    assert_eq!(stopped, one("draining-long", says));
}

#[test]
fn members_that_do_not_agree_are_found() {
    let elsewhere = found(|survey| survey.of("elm").report.ring = None);
    assert_eq!(elsewhere, one("other-ring", "elm is in no ring"));
    let unknown = found(|survey| {
        survey.of("ash").members.remove("elm");
        survey.of("ash").fingerprint = "1".repeat(8);
    });
    assert_eq!(unknown, one("views-differ", "members disagree on the membership"));
    let keys = found(|survey| survey.of("elm").fingerprint = "1".repeat(8));
    assert_eq!(keys, one("keys-differ", "members disagree on the placement of keys"));
    let conflict = found(|survey| {
        survey.of("elm").measures("ring_conflicts", &[], 1.0);
        survey.of("elm").tells("conflict", "ash", MINUTE);
    });
    let says = "two changes of ash were made at the same time, and one was chosen";
    assert_eq!(conflict, one("conflict", says));
    let tombstones = found(|survey| {
        survey.of("elm").measures("gossip_tombstones_overdue", &[], 3.0);
        survey.of("elm").measures("gossip_tombstones_blocked_by", &["ash"], 1.0);
    });
    assert_eq!(tombstones, one("tombstones-held", "3 tombstones of removed nodes cannot be collected"));
}

#[test]
fn what_a_node_cannot_keep_up_with_is_found() {
    let disk = found(|survey| survey.of("elm").measures("gossip_stores_failed", &[], 1.0));
    assert_eq!(disk, one("disk", "elm cannot store its state, and rejects changes of the ring"));
    let dropped = found(|survey| {
        survey.of("elm").report.links[0].dropped += 1;
        survey.of("elm").tells("messages_dropped", "ash", MINUTE / 2);
    });
    assert_eq!(dropped, one("dropped", "elm drops messages for ash"));
    let away = found(|survey| {
        survey.of("elm").report.links[0].dropped += 1;
        survey.of("elm").report.links[0].connected = false;
        survey.of("elm").tells("messages_dropped", "ash", MINUTE / 2);
    });
    assert_eq!(away, []);
    let full = found(|survey| {
        survey.of("elm").measures("server_mailbox_messages", &["orders"], 1_019.0);
        survey.of("elm").measures("server_mailbox_capacity", &["orders"], 1_024.0);
    });
    assert_eq!(full, one("full-mailbox", "orders on elm has 1019 of 1024 messages waiting"));
    let stuck = found(|survey| survey.of("elm").measures("server_busy_seconds", &["orders", "Place"], 12.0));
    assert_eq!(stuck, one("stuck-handler", "orders on elm is stuck in a handler"));
}

#[test]
fn a_cluster_that_stands_on_little_is_found() {
    let zone =
        found(|survey| IDS.iter().for_each(|id| survey.seen(id, |seen| seen.zone = Some("a".to_owned()))));
    assert_eq!(zone, one("one-zone", "all members are in zone `a`, and so are all replicas of each key"));
    let few = found(|survey| {
        for id in ["cedar", "dogwood", "elm"] {
            survey.members.remove(id);
            for other in ["ash", "birch"] {
                survey.of(other).members.remove(id);
            }
        }
    });
    assert_eq!(few, one("few-members", "the ring has 2 members: no key can have more replicas than that"));
    let releases = found(|survey| survey.of("elm").report.release = "0.2.0".to_owned());
    assert_eq!(releases, one("releases", "members run different releases"));
}

#[test]
fn a_member_of_a_release_before_0_1_6_is_a_fault() {
    let old = |survey: &Survey| {
        let findings = examine(Surveys { now: survey, before: None });
        findings.into_iter().find(|finding| finding.code == "old-release")
    };
    let mut survey = healthy();
    for release in ["0.1.6+6b04c2f.dirty", "0.1.10", "0.2.0", "1.0.0-rc.1", "a fork"] {
        survey.of("elm").report.release = release.to_owned();
        assert_eq!(old(&survey), None, "{release}");
    }
    survey.of("dogwood").report.release = "0.1.0".to_owned();
    survey.of("elm").report.release = "0.1.5+e793f69".to_owned();
    let Finding { severity, found, .. } = old(&survey).unwrap();
    assert_eq!(severity, Severity::Fault);
    assert_eq!(found.says, "dogwood and elm run a release before 0.1.6, which cannot work beside this one");
    assert_eq!(found.evidence, ["dogwood runs 0.1.2 or earlier", "elm runs 0.1.5+e793f69"]);
    assert!(found.advice.contains("one release at a time") && found.advice.contains("Upgrading"));
}

#[test]
fn a_member_that_rejects_the_query_is_old_and_not_silent() {
    let rejected = found(|survey| {
        let elm = survey.members.get_mut("elm").unwrap();
        (elm.said, elm.has_rejected) = (None, true);
    });
    let says = "elm runs a release before 0.1.6, which cannot work beside this one";
    assert_eq!(rejected, one("old-release", says));
}

/// The codes of what is found in the second of two surveys, and whether that is all there is.
fn lasting(before: Survey, mut now: Survey, later: Duration) -> (Vec<&'static str>, bool) {
    now.at = before.at + later;
    let mut rounds = Rounds::begin(before);
    rounds.next_round(now);
    (rounds.findings().iter().map(|finding| finding.code).collect(), rounds.suspected().is_empty())
}

#[test]
fn what_passes_by_itself_is_no_finding() {
    let parted = |differ: bool| {
        let mut survey = healthy();
        if differ {
            survey.of("ash").fingerprint = "1".repeat(8);
        }
        part(&mut survey, "birch", "dogwood");
        survey
    };
    assert_eq!(lasting(parted(true), parted(false), CONFIRM_AFTER), (vec!["no-way"], true));
    assert_eq!(lasting(parted(true), parted(false), CONFIRM_AFTER / 2), (vec![], false));
    assert_eq!(lasting(parted(true), healthy(), CONFIRM_AFTER / 2), (vec![], true));
}

#[test]
fn who_was_silent_and_is_down_by_now_is_a_finding() {
    let mut before = healthy();
    before.ends("elm");
    let mut now = healthy();
    now.ends("elm");
    now.seen("elm", |elm| elm.liveness = "down".to_owned());
    assert_eq!(lasting(before, now, CONFIRM_AFTER), (vec!["down"], true));
}

#[test]
fn a_partition_that_spreads_is_no_new_one() {
    let mut before = healthy();
    part(&mut before, "ash", "birch");
    let mut now = healthy();
    part(&mut now, "ash", "birch");
    part(&mut now, "ash", "cedar");
    assert_eq!(lasting(before, now, CONFIRM_AFTER), (vec!["no-way"], true));

    // One that is over does not make another of the same member older.
    let mut before = healthy();
    part(&mut before, "ash", "birch");
    let mut now = healthy();
    part(&mut now, "ash", "cedar");
    assert_eq!(lasting(before, now, CONFIRM_AFTER), (vec![], false));
}

#[test]
fn what_was_wrong_with_a_member_hides_nothing_else() {
    let conflict = |survey: &mut Survey| {
        survey.of("ash").measures("ring_conflicts", &[], 1.0);
        survey.of("ash").tells("conflict", "elm", MINUTE);
    };
    let mut before = healthy();
    conflict(&mut before);
    let mut now = healthy();
    conflict(&mut now);
    now.ends("elm");
    now.seen("elm", |elm| elm.liveness = "down".to_owned());
    let found = examine(Surveys { now: &now, before: None });
    assert_eq!(found.iter().map(|finding| finding.code).collect::<Vec<_>>(), ["down", "conflict"]);
    assert!(!found[0].is_same_problem(&found[1]) && !found[0].is_like(&found[1]));
    assert_eq!(lasting(before, now, CONFIRM_AFTER), (vec!["down", "conflict"], true));
}

#[test]
fn a_member_that_does_not_answer_is_a_finding_at_once_whatever_the_others_think_of_it() {
    for status in ["joining", "member", "draining"] {
        for liveness in ["alive", "suspect", "down", "unknown"] {
            for connected in [false, true] {
                let mut survey = healthy();
                survey.ends("elm");
                survey.of("ash").tells("goodbye", "elm", MINUTE);
                survey.seen("elm", |elm| {
                    elm.status = status.to_owned();
                    elm.liveness = liveness.to_owned();
                    elm.connected = connected;
                });
                assert_eq!(Rounds::begin(survey).findings().len(), 1, "{status} {liveness} {connected}");
            }
        }
    }
}

#[test]
fn a_silence_that_moves_begins_or_ends_is_a_finding() {
    let without = |id| {
        let mut survey = healthy();
        survey.ends(id);
        survey
    };
    assert_eq!(lasting(without("birch"), without("elm"), CONFIRM_AFTER).0, ["silent", "was-silent"]);
    assert_eq!(lasting(healthy(), without("elm"), CONFIRM_AFTER).0, ["silent"]);
    assert_eq!(lasting(without("elm"), healthy(), CONFIRM_AFTER).0, ["was-silent"]);
}

#[test]
fn a_problem_that_moves_between_members_is_a_finding_and_its_check_never_passes() {
    let stuck_on = |id| {
        let mut survey = healthy();
        survey.of(id).measures("server_busy_seconds", &["orders", "Place"], 12.0);
        survey
    };
    assert_eq!(lasting(stuck_on("birch"), stuck_on("elm"), CONFIRM_AFTER).0, ["stuck-handler"]);
    assert!(!Rounds::begin(stuck_on("elm")).passed().contains(&"stuck-handler"));

    // One that stays does not confirm another.
    let mut both = stuck_on("birch");
    both.of("elm").measures("server_busy_seconds", &["orders", "Place"], 12.0);
    assert_eq!(lasting(stuck_on("birch"), both, CONFIRM_AFTER), (vec!["stuck-handler"], false));
}

#[test]
fn graceful_stops_are_a_fault_if_most_members_have_stopped() {
    for (stopped, is_fault) in [(&IDS[3..], false), (&IDS[2..], true)] {
        let mut survey = healthy();
        for id in stopped {
            survey.ends(id);
            survey.seen(id, |seen| {
                seen.status = "draining".to_owned();
                seen.connected = false;
            });
        }
        assert_eq!(Rounds::begin(survey).findings()[0].severity == Severity::Fault, is_fault);
    }
}

#[test]
fn builds_are_compared_among_the_members_that_run_a_kind() {
    let mut survey = healthy();
    survey.of("ash").measures("durable_build", &["carts", "old"], 1.0);
    survey.of("birch").measures("durable_build", &["carts", "old"], 1.0);
    survey.of("elm").measures("durable_build", &["mail", "other"], 1.0);
    assert_eq!(examine(Surveys { now: &survey, before: None }), []);
    survey.of("cedar").measures("durable_build", &["carts", "new"], 1.0);
    let found = &examine(Surveys { now: &survey, before: None })[0].found;
    assert_eq!(found.says, "members run different builds of carts");
    assert_eq!(found.evidence, ["new: cedar", "old: ash and birch"]);
}

#[test]
fn weights_that_were_meant_as_ratios_are_found() {
    let with_weights = |weights: [u32; 5]| {
        found(|survey| {
            for (id, weight) in IDS.iter().zip(weights) {
                survey.seen(id, |member| member.weight = weight);
            }
        })
    };
    let says = "keys are spread unevenly: a weight is a number of points, and the largest is 2";
    assert_eq!(with_weights([1, 1, 2, 1, 0]), one("few-points", says));
    assert_eq!(with_weights([1, 160, 160, 160, 160]), []);
    assert_eq!(with_weights([1, 0, 0, 0, 0]), []);
}
