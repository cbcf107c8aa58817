//! The fields of a cron expression, and their values.

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) first: usize,
    pub(super) last: usize,
    /// The names of the values from `first` on.
    pub(super) names: &'static [&'static str],
    /// What the field takes, for errors.
    pub(super) takes: &'static str,
}

impl Field {
    pub(super) fn value(&self, text: &str) -> Option<usize> {
        let is_named = |name: &&str| text.eq_ignore_ascii_case(name) || text.eq_ignore_ascii_case(&name[..3]);
        let last = self.last + usize::from(*self == WEEKDAY);
        (self.names.iter().position(is_named).map(|index| self.first + index))
            .or_else(|| text.parse().ok())
            .filter(|value| (self.first..=last).contains(value))
    }

    pub(super) fn is_full_name(&self, text: &str) -> bool {
        text.len() > 3 && self.names.iter().any(|name| text.eq_ignore_ascii_case(name))
    }

    pub(super) fn is_day(&self) -> bool {
        *self == DAY || *self == WEEKDAY
    }
}

pub(super) const FIELDS: [Field; 7] = [
    Field { name: "second", first: 0, last: 59, names: &[], takes: "0 to 59" },
    Field { name: "minute", first: 0, last: 59, names: &[], takes: "0 to 59" },
    Field { name: "hour", first: 0, last: 23, names: &[], takes: "0 to 23" },
    DAY,
    MONTH,
    WEEKDAY,
    YEAR,
];
pub(super) const DAY: Field = Field {
    name: "day of month",
    first: 1,
    last: 31,
    names: &[],
    takes: "1 to 31, `L`, `LW` or a form such as `15W`",
};
const MONTH: Field = Field {
    name: "month",
    first: 1,
    last: 12,
    names: &[
        "JANUARY",
        "FEBRUARY",
        "MARCH",
        "APRIL",
        "MAY",
        "JUNE",
        "JULY",
        "AUGUST",
        "SEPTEMBER",
        "OCTOBER",
        "NOVEMBER",
        "DECEMBER",
    ],
    takes: "1 to 12 or `JAN` to `DEC`",
};
/// Steps and ranges that wrap end at 6, although 7 is another number for Sunday.
pub(super) const WEEKDAY: Field = Field {
    name: "weekday",
    first: 0,
    last: 6,
    names: &["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"],
    takes: "`SUN` to `SAT`, 0 to 7 (both are Sunday) or a form such as `FRI#3` and `FRIL`",
};
pub(super) const YEAR: Field =
    Field { name: "year", first: 1, last: 5_000, names: &[], takes: "a year up to 5000" };
