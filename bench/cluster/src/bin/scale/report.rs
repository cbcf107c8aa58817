//! The figures of a row. The process that measures them prints a line for each, and the one that compares the builds reads those.

use std::time::Duration;

use clusterluck_bench_cluster::Failure;

#[derive(Default)]
pub struct Report {
    /// The name, value and unit of each.
    figures: Vec<(String, f64, String)>,
    /// The title of each load, and its rate in each [`WINDOW`].
    pub timelines: Vec<(String, Vec<f64>)>,
}

pub fn figure(name: &str, value: f64, unit: &str) {
    println!("figure\t{name}\t{value}\t{unit}");
}

pub fn timeline(title: &str, rates: &[f64]) {
    println!("timeline\t{title}{}", String::from_iter(rates.iter().map(|rate| format!("\t{rate}"))));
}

impl Report {
    pub fn parse(text: &str) -> Result<Self, Failure> {
        let mut report = Self::default();
        for line in text.lines() {
            match Vec::from_iter(line.split('\t'))[..] {
                ["figure", name, value, unit] => {
                    report.figures.push((name.into(), value.parse()?, unit.into()))
                }
                ["timeline", title, ref rates @ ..] => {
                    let rates = rates.iter().map(|rate| rate.parse()).collect::<Result<_, _>>()?;
                    report.timelines.push((title.into(), rates));
                }
                // Such as the version of a peer.
                _ => println!("{line}"),
            }
        }
        Ok(report)
    }

    pub fn print_beside(&self, other: &Self) {
        for (number, (name, ours, unit)) in self.figures.iter().enumerate() {
            print!("{name:<52} {ours:>9.1} {unit:<3}");
            if let Some((_, theirs, _)) = other.figures.get(number) {
                print!(" beside {theirs:>9.1}: {:.2} ×", ours / theirs);
            }
            println!();
        }
    }
}

pub const WINDOW: Duration = Duration::from_secs(5);
