//! Metrics in the text format that Prometheus scrapes.

use std::fmt::Write as _;

use super::{Kind, Metric, Sample};

/// The metrics in the text format of OpenMetrics 1.0, for a program that serves them over HTTP itself. Its content type
/// is `application/openmetrics-text; version=1.0.0; charset=utf-8`.
///
/// ```
/// use control::metrics::{Kind, Metric, Sample, open_metrics};
///
/// let samples = vec![Sample { labels: vec![("peer".into(), "n2".into())], value: 3.0 }];
/// let sent = Metric { name: "sent".into(), kind: Kind::Counter, help: "Messages sent".into(), samples };
/// let text = "# HELP sent Messages sent\n# TYPE sent counter\nsent_total{peer=\"n2\"} 3.0\n# EOF\n";
/// assert_eq!(open_metrics(&[sent]), text);
/// ```
#[must_use]
pub fn open_metrics(metrics: &[Metric]) -> String {
    let mut text = String::new();
    let mut rest = metrics;
    while let [Metric { name, kind, help, samples }, later @ ..] = rest {
        if let [buckets, sums, counts, later @ ..] = rest
            && let Some(name) = name.strip_suffix("_bucket")
            && (sums.name.strip_suffix("_sum"), counts.name.strip_suffix("_count"))
                == (Some(name), Some(name))
        {
            head(&mut text, name, "histogram", help);
            histogram(&mut text, [buckets, sums, counts]);
            rest = later;
            continue;
        }
        let (kind, suffix) = match kind {
            Kind::Counter => ("counter", "_total"),
            Kind::Gauge => ("gauge", ""),
        };
        head(&mut text, name, kind, help);
        samples.iter().for_each(|sample| line(&mut text, name, suffix, sample));
        rest = later;
    }
    text + "# EOF\n"
}

/// OpenMetrics requires the lines of one set of labels together.
fn histogram(text: &mut String, [buckets, sums, counts]: [&Metric; 3]) {
    let mut bucket_samples = buckets.samples.iter().peekable();
    for (sum, count) in sums.samples.iter().zip(&counts.samples) {
        while let Some(bucket) = bucket_samples.next_if(|bucket| bucket.labels.starts_with(&sum.labels)) {
            line(text, &buckets.name, "", bucket);
        }
        line(text, &sums.name, "", sum);
        line(text, &counts.name, "", count);
    }
}

fn head(text: &mut String, name: &str, kind: &str, help: &str) {
    write!(text, "# HELP {name} {}\n# TYPE {name} {kind}\n", escaped(help)).expect(INFALLIBLE);
}

fn line(text: &mut String, name: &str, suffix: &str, Sample { labels, value }: &Sample) {
    let labels: Vec<_> = labels.iter().map(|(label, of)| format!("{label}=\"{}\"", escaped(of))).collect();
    let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
    writeln!(text, "{name}{suffix}{labels} {value:?}").expect(INFALLIBLE);
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

const INFALLIBLE: &str = "a String takes all";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_break_out_of_their_line() {
        let samples = vec![Sample { labels: vec![("server".into(), "a\"b\\c\nd".into())], value: 0.5 }];
        let metric = Metric { name: "waiting".into(), kind: Kind::Gauge, help: "Waiting".into(), samples };
        let text = open_metrics(&[metric]);
        assert!(text.contains("\nwaiting{server=\"a\\\"b\\\\c\\nd\"} 0.5\n"), "{text}");
        assert_eq!(text.lines().count(), 4);
    }
}
