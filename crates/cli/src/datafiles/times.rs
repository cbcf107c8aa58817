//! Dates and times as databases and spreadsheets write them. Unlike those of a flag, they may be before 1970, and need their zone.

use std::time::Duration;

use ::values::signature::TimeKind;
use ::values::stored::Tree;
use clap::ValueEnum;
use clusterluck::durable::seams::times::{self, Mistake, Order};
use jiff::SignedDuration;
use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use super::Misfit;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DateOrder {
    /// 31/01/2026
    Dmy,
    /// 01/31/2026
    Mdy,
}

/// What a file leaves open.
#[derive(Debug, Clone, Default)]
pub(crate) struct Calendar {
    pub(crate) order: Option<DateOrder>,
    pub(crate) zone: Option<TimeZone>,
}

impl Calendar {
    /// The value that a type of this kind reads. The error says what is wrong with the text.
    pub(super) fn read(&self, text: &str, kind: TimeKind) -> Result<Tree, Misfit> {
        let text = text.trim();
        // Only the type itself reads a year beyond four digits.
        if text.starts_with(['+', '-']) && kind != TimeKind::SystemTime {
            return Ok(Tree::Text(text.to_owned()));
        }
        let (local, offset) = self.parse(text)?;
        let is_local = offset.is_none() && (kind != TimeKind::LocalOrInstant || self.zone.is_none());
        Ok(match kind {
            TimeKind::Date if is_local && local.time() == Time::midnight() => {
                Tree::Text(local.date().to_string())
            }
            TimeKind::Date => return Err("has a time of day, and the field is a date".into()),
            TimeKind::Local | TimeKind::LocalOrInstant if is_local => Tree::Text(local.to_string()),
            TimeKind::Local => return Err("has an offset, and the field is a time without a zone".into()),
            TimeKind::Instant | TimeKind::LocalOrInstant => {
                Tree::Text(rfc_3339(local, self.offset(local, offset)?)?)
            }
            TimeKind::SystemTime => {
                let offset = self.offset(local, offset)?;
                let nanos = times::after_1970(local, offset).ok_or("is before 1970")?.as_nanos();
                let numbers = [nanos / BILLION, nanos % BILLION].map(Tree::Unsigned);
                Tree::Map(
                    TIME_FIELDS.iter().map(|name| Tree::Text((*name).to_owned())).zip(numbers).collect(),
                )
            }
        })
    }

    /// The order of day and month, if the text can have only one.
    pub(super) fn order_of(text: &str) -> Option<DateOrder> {
        let text = text.trim();
        if text.bytes().take(4).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let can_have = |order| Self { order: Some(order), zone: None }.parse(text).is_ok();
        match (can_have(DateOrder::Dmy), can_have(DateOrder::Mdy)) {
            (true, false) => Some(DateOrder::Dmy),
            (false, true) => Some(DateOrder::Mdy),
            _ => None,
        }
    }

    fn offset(&self, local: DateTime, given: Option<Offset>) -> Result<Offset, Misfit> {
        if let Some(offset) = given {
            return Ok(offset);
        }
        let zone = self.zone.as_ref().ok_or(NO_ZONE)?;
        match zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => Ok(offset),
            _ => Err("is skipped or repeated when the clocks change: give it its offset".into()),
        }
    }

    fn parse(&self, text: &str) -> Result<(DateTime, Option<Offset>), Misfit> {
        let order = self.order.map(|order| match order {
            DateOrder::Dmy => Order::DayFirst,
            DateOrder::Mdy => Order::MonthFirst,
        });
        times::parse(text, order).map_err(|mistake| match mistake {
            Mistake::NotTime | Mistake::AmbiguousUnit => {
                "is not a date or time such as 2026-01-31 or 2026-01-31 09:00:00+01".into()
            }
            Mistake::AmbiguousOrder => NO_ORDER,
            Mistake::AmbiguousZone => {
                "has an ambiguous time zone: end it with Z, or with an offset such as +02:00".into()
            }
            Mistake::ShortYear => "needs a year of four digits".into(),
            Mistake::TooPrecise => "is more precise than a nanosecond".into(),
            Mistake::NoSuchTime | Mistake::OutOfRange => "is a date or time that does not exist".into(),
        })
    }
}

/// The value of `--time-zone`.
pub(crate) fn zone(name: &str) -> Result<TimeZone, &'static str> {
    times::zone(name).ok_or("expected UTC, or a zone of the IANA database such as Europe/Berlin")
}

fn rfc_3339(local: DateTime, offset: Offset) -> Result<String, &'static str> {
    let (sign, minutes) = (if offset.seconds() < 0 { '-' } else { '+' }, offset.seconds().abs() / 60);
    match offset.seconds() {
        0 => Ok(format!("{local}Z")),
        seconds if seconds % 60 == 0 => Ok(format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)),
        // Local mean time, which RFC 3339 cannot write.
        seconds => {
            let utc = local.checked_sub(SignedDuration::from_secs(seconds.into()));
            Ok(format!("{}Z", utc.or(Err("is after the year 9999 in UTC"))?))
        }
    }
}

/// Whether serde has written these fields for a `SystemTime`.
pub(super) fn is_struct_of_time(fields: &[(Tree, Tree)]) -> bool {
    fields.len() == 2
        && fields
            .iter()
            .zip(TIME_FIELDS)
            .all(|((name, _), own)| matches!(name, Tree::Text(name) if name == own))
}

/// A stored `SystemTime` as a text. No other type writes nine places and `+00:00`, so an import knows it even without its type.
pub(crate) fn exported(tree: &Tree) -> Option<String> {
    let Tree::Map(fields) = tree else { return None };
    let [(_, Tree::Unsigned(seconds)), (_, Tree::Unsigned(nanos @ ..BILLION))] = fields[..] else {
        return None;
    };
    let time = times::in_utc(Duration::new(seconds.try_into().ok()?, nanos.try_into().ok()?))?;
    is_struct_of_time(fields).then(|| format!("{time:.9}+00:00"))
}

/// Reverses [`exported`].
pub(super) fn imported(text: &str) -> Option<Tree> {
    let tree =
        text.ends_with("+00:00").then(|| Calendar::default().read(text, TimeKind::SystemTime).ok())??;
    (exported(&tree)? == text).then_some(tree)
}

const NO_ZONE: Misfit =
    Misfit::without_option("has no offset: give --time-zone, such as UTC or Europe/Berlin");
const NO_ORDER: Misfit =
    Misfit::without_option("may have the day or the month first: give --date-order dmy or mdy");
const BILLION: u128 = 1_000_000_000;
const TIME_FIELDS: [&str; 2] = ["secs_since_epoch", "nanos_since_epoch"];

#[cfg(test)]
mod tests {
    use super::*;

    fn read(calendar: &Calendar, text: &str, kind: TimeKind) -> String {
        calendar.read(text, kind).map_or_else(String::from, |tree| tree.name())
    }

    #[test]
    fn every_unambiguous_spelling_is_the_same_date() {
        for text in [
            "1969-01-31",
            "1969/1/31",
            "31.01.1969",
            "31/1/1969",
            "1/31/1969",
            "31-Jan-1969",
            "January 31, 1969",
            "19690131",
            "1969-01-31 00:00:00",
        ] {
            assert_eq!(read(&Calendar::default(), text, TimeKind::Date), "1969-01-31", "{text}");
        }
    }

    #[test]
    fn a_time_keeps_its_offset_or_gets_that_of_its_zone() {
        let calendar = Calendar {
            order: Some(DateOrder::Mdy),
            zone: TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok(),
        };
        for text in [
            "2026-07-02 21:05:00+02",
            "2026-07-02T21:05+0200",
            "7/2/2026 9:05 PM",
            "2 Jul 2026, 21:05:00,000",
        ] {
            assert_eq!(read(&calendar, text, TimeKind::Instant), "2026-07-02T21:05:00+02:00", "{text}");
        }
        assert!(read(&calendar, "2026-10-25 02:30", TimeKind::Instant).contains("clocks change"));
    }

    #[test]
    fn every_year_of_four_digits_is_read_with_an_offset_or_a_zone() {
        let in_zone = |zone| Calendar { order: None, zone: Some(zone) };
        let (utc, berlin) = (zone("UTC").unwrap(), TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap());
        for (zone, text, expected) in [
            (&berlin, "9999-12-31 23:59:59+00", "9999-12-31T23:59:59Z"),
            (&utc, "9999-12-31 23:59:59", "9999-12-31T23:59:59Z"),
            (&berlin, "9999-12-31 23:59:59", "9999-12-31T23:59:59+01:00"),
            (&utc, "0001-01-01", "0001-01-01T00:00:00Z"),
            (&utc, "0001-01-01 00:53:28+00:53:28", "0001-01-01T00:00:00Z"),
        ] {
            assert_eq!(read(&in_zone(zone.clone()), text, TimeKind::Instant), expected, "{text}");
        }
        let last = in_zone(utc).read("9999-12-31 23:59:59.999999999", TimeKind::SystemTime).unwrap();
        let text = exported(&last).unwrap();
        assert_eq!(text, "9999-12-31T23:59:59.999999999+00:00");
        assert_eq!(imported(&text), Some(last));
    }

    #[test]
    fn an_ambiguous_or_impossible_time_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("01/02/2026 09:00Z", "--date-order"),
            ("2026-01-31 09:00", "--time-zone"),
            ("2026-01-31 09:00 IST", "ambiguous time zone"),
            ("31/01/26 09:00Z", "four digits"),
            ("2026-02-30 09:00Z", "does not exist"),
            ("1969-12-31 23:59:59Z", "before 1970"),
            ("46053", "is not a date"),
            ("é1é/1/2", "is not a date"),
        ] {
            let error = read(&Calendar::default(), text, TimeKind::SystemTime);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
