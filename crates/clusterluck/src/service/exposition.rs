//! Reads metrics in the text format of Prometheus or OpenMetrics, and writes them as OpenMetrics.
//!
//! Prometheus rejects a whole scrape for one malformed line, and in OpenMetrics even an empty line is malformed. So no line of a
//! program is copied: each is parsed and written again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Valid metrics. Its text has no `# EOF`.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    families: BTreeMap<String, Family>,
    /// The names of all families and samples.
    names: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Family {
    /// `None` if it is untyped.
    kind: Option<&'static str>,
    help: String,
    /// The value of each series, in their original order.
    samples: Vec<(String, f64)>,
    /// A sample has the family's name without a suffix.
    has_bare_sample: bool,
}

type Labels<'a> = BTreeMap<&'a str, String>;

impl Exposition {
    /// The error quotes the first wrong line.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("its text of {} bytes is over the limit of {BYTES_MAX}", text.len()));
        }
        let mut exposition = Self::default();
        let mut seen = BTreeSet::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let added = match line.strip_prefix('#') {
                _ if line.contains('\0') => Err("a line has a null character"),
                Some(comment) => exposition.add_comment(comment),
                None => exposition.add_sample(line, &mut seen),
            };
            added.map_err(|reason| format!("{reason}: {line:.200}"))?;
        }
        Ok(exposition)
    }

    /// An error changes nothing.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), String> {
        if let Some(name) = self.names.intersection(&other.names).next() {
            return Err(format!("an earlier function has the metric `{name}`"));
        }
        self.names.extend(other.names);
        self.families.extend(other.families);
        Ok(())
    }

    fn add_comment(&mut self, comment: &str) -> Result<(), &'static str> {
        let (keyword, rest) = first_word(comment);
        if !["HELP", "TYPE"].contains(&keyword) {
            return Ok(());
        }
        let (name, rest) = first_word(rest);
        self.add_name(name)?;
        let family = self.families.entry(name.to_owned()).or_default();
        if keyword == "HELP" {
            family.help = unescaped(rest);
        } else if !["untyped", "unknown"].contains(&rest) {
            let kind = KINDS.into_iter().find(|kind| *kind == rest).ok_or("the type is unknown")?;
            if family.kind != Some(kind) && (family.kind.is_some() || family.has_bare_sample) {
                return Err("the metric already has another type");
            }
            family.kind = Some(kind);
        }
        Ok(())
    }

    fn add_sample(&mut self, line: &str, seen: &mut BTreeSet<String>) -> Result<(), &'static str> {
        let (name, rest) = line.split_at(line.find(['{', ' ', '\t']).ok_or("the value is missing")?);
        self.add_name(name)?;
        let (labels, rest) = parse_labels(rest).ok_or("the labels are malformed")?;
        let value: f64 = first_word(rest).0.parse().map_err(|_| "the value is not a number")?;

        let (stem, suffix) = self.split_suffix(name).unwrap_or((name, ""));
        let family = self.families.entry(stem.to_owned()).or_default();
        let has_number = |label: &str| labels.get(label).is_some_and(|text| text.parse::<f64>().is_ok());
        let fits = match (family.kind, suffix) {
            (_, "bucket") => has_number("le"),
            (Some("summary"), "") => has_number("quantile"),
            (Some("histogram" | "gaugehistogram" | "info"), "") => false,
            _ => true,
        };
        if !fits {
            return Err("the sample does not fit its metric's type");
        }
        let series = series(name, &labels);
        if !seen.insert(series.clone()) {
            return Err("the series is repeated");
        }
        family.has_bare_sample |= suffix.is_empty();
        family.samples.push((series, value));
        Ok(())
    }

    fn add_name(&mut self, name: &str) -> Result<(), &'static str> {
        if !is_name(name) {
            return Err("the name is invalid");
        }
        // Prometheus adds `up` itself, and alerts read it.
        if name.starts_with("clusterluck_") || name == "up" {
            return Err("the name is reserved");
        }
        self.names.insert(name.to_owned());
        Ok(())
    }

    /// The family and the suffix of a sample such as `wait_bucket`.
    fn split_suffix<'a>(&self, name: &'a str) -> Option<(&'a str, &'a str)> {
        let (stem, suffix) = name.rsplit_once('_')?;
        let is_member = matches!(
            (self.families.get(stem)?.kind?, suffix),
            ("counter", "total" | "created")
                | ("histogram", "bucket" | "sum" | "count" | "created")
                | ("gaugehistogram", "bucket" | "gsum" | "gcount")
                | ("summary", "sum" | "count" | "created")
                | ("info", "info")
        );
        (is_member && !self.families.contains_key(name)).then_some((stem, suffix))
    }

    /// A family's name and type in OpenMetrics, where a counter's samples add `_total` to its name. A counter that cannot follow that
    /// rule loses its type, because a renamed series would break queries.
    fn head<'a>(&self, name: &'a str, family: &Family) -> (&'a str, &'static str) {
        if family.kind != Some("counter") || !family.has_bare_sample {
            return (name, family.kind.unwrap_or("unknown"));
        }
        match name.strip_suffix("_total") {
            Some(stem) if is_name(stem) && !self.names.contains(stem) => (stem, "counter"),
            _ => (name, "unknown"),
        }
    }
}

impl fmt::Display for Exposition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, family) in self.families.iter().filter(|(_, family)| !family.samples.is_empty()) {
            let (name, kind) = self.head(name, family);
            if !family.help.is_empty() {
                writeln!(formatter, "# HELP {name} {}", escaped(&family.help))?;
            }
            writeln!(formatter, "# TYPE {name} {kind}")?;
            for (series, value) in &family.samples {
                if value.is_infinite() {
                    writeln!(formatter, "{series} {}Inf", if *value > 0.0 { '+' } else { '-' })?;
                } else {
                    writeln!(formatter, "{series} {value:?}")?;
                }
            }
        }
        Ok(())
    }
}

/// The labels at the start of a text, if it has any, and the rest.
fn parse_labels(text: &str) -> Option<(Labels<'_>, &str)> {
    let mut labels = Labels::new();
    let Some(mut rest) = text.trim_start().strip_prefix('{') else { return Some((labels, text)) };
    loop {
        if let Some(rest) = rest.trim_start().strip_prefix('}') {
            return Some((labels, rest));
        }
        let (name, quoted) = rest.split_once('=')?;
        let name = name.trim();
        let (value, after) = split_quoted(quoted.trim_start())?;
        // `__name__` would rename the series.
        let is_valid = is_name(name) && !name.contains(':') && !name.starts_with("__");
        if !is_valid || labels.insert(name, unescaped(value)).is_some() {
            return None;
        }
        rest = after.trim_start();
        if !rest.starts_with('}') {
            rest = rest.strip_prefix(',')?;
        }
    }
}

/// The text between two quotes, and the rest.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('"')?;
    let mut is_escaped = false;
    for (at, letter) in text.char_indices() {
        if letter == '"' && !is_escaped {
            return Some((&text[..at], &text[at + 1..]));
        }
        is_escaped = letter == '\\' && !is_escaped;
    }
    None
}

fn series(name: &str, labels: &Labels<'_>) -> String {
    let labels: Vec<_> =
        labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escaped(value))).collect();
    if labels.is_empty() { name.to_owned() } else { format!("{name}{{{}}}", labels.join(",")) }
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    let (word, rest) = text.split_once([' ', '\t']).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn is_name(text: &str) -> bool {
    text.starts_with(|letter: char| !letter.is_ascii_digit())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_' || letter == ':')
}

/// A backslash before any other character stands for itself.
fn unescaped(text: &str) -> String {
    let parts: Vec<_> =
        text.split("\\\\").map(|part| part.replace("\\n", "\n").replace("\\\"", "\"")).collect();
    parts.join("\\")
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

const KINDS: [&str; 7] = ["counter", "gauge", "histogram", "summary", "gaugehistogram", "info", "stateset"];
/// Over 100,000 series. A label without a bound must not make the scrape time out.
const BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_become_open_metrics_with_the_same_series() {
        let counter = "# TYPE a counter\na_total 1.0\n";
        let histogram = "# TYPE a histogram\na_bucket{le=\"+Inf\"} 1.0\na_sum 0.5\na_count 1.0\n";
        let summary = "# TYPE a summary\na{quantile=\"0.5\"} NaN\na_sum 0.0\na_count 0.0\n";
        for (text, expected) in [
            ("# TYPE a_total counter\r\na_total 1 1700000000000\n\n# a comment", counter),
            ("# TYPE a counter\na_total 1 # {trace=\"b\"} 1\n# EOF\n", counter),
            ("# TYPE a counter\na 1", "# TYPE a unknown\na 1.0\n"),
            (
                "# TYPE a_total counter\na_total 1\n# TYPE a gauge\na -inf",
                "# TYPE a gauge\na -Inf\n# TYPE a_total unknown\na_total 1.0\n",
            ),
            ("# HELP a \"b\"\na{} 1", "# HELP a \\\"b\\\"\n# TYPE a unknown\na 1.0\n"),
            (
                r#"a { c = "é\"}\\n\d", b="\n", } 1"#,
                concat!("# TYPE a unknown\n", r#"a{b="\n",c="é\"}\\n\\d"} 1.0"#, "\n"),
            ),
            (histogram, histogram),
            (summary, summary),
        ] {
            assert_eq!(Exposition::parse(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn a_wrong_text_is_rejected_with_its_reason() {
        for (text, reason) in [
            ("a", "value is missing"),
            ("a one", "not a number: a one"),
            ("a.b 1", "name is invalid"),
            ("# TYPE", "name is invalid"),
            ("clusterluck_ready 1", "reserved"),
            ("up 0", "reserved"),
            ("a{b=\"c} 1", "labels"),
            ("a{b=\"c\",b=\"d\"} 1", "labels"),
            ("a{__name__=\"up\"} 1", "labels"),
            ("a{b=\"\0\"} 1", "null"),
            ("a{b=\"1\",c=\"2\"} 1\na{c=\"2\",b=\"1\"} 2", "repeated"),
            ("# TYPE a meter", "type is unknown"),
            ("# TYPE a gauge\n# TYPE a counter", "another type"),
            ("# TYPE a histogram\na_bucket 1", "does not fit"),
            (" ".repeat(BYTES_MAX + 1).as_str(), "over the limit"),
        ] {
            let error = Exposition::parse(text).unwrap_err();
            assert!(error.contains(reason), "no `{reason}` in: {error}");
        }
    }
}
