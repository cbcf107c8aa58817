//! Figures over time, as an SVG image.

use std::time::Duration;

/// Each line has a name, and a value for each window. The unit follows each number of the axis.
pub fn draw(title: &str, window: Duration, unit: &str, lines: &[(&str, &[f64])]) -> String {
    let seconds = |windows: usize| windows as f64 * window.as_secs_f64();
    let longest = seconds(lines.iter().map(|(_, values)| values.len()).max().unwrap_or(1));
    let highest = lines.iter().flat_map(|(_, values)| *values).copied().fold(1.0, f64::max);
    let x = |time: f64| (LEFT + WIDTH * time / longest).round();
    let y = |value: f64| (TOP + HEIGHT * (1.0 - value / highest)).round();
    let text = |x: f64, y: f64, attributes: &str, text: &str| {
        format!(r#"<text x="{x}" y="{y}" {attributes}>{text}</text>"#)
    };
    let mut elements = vec![text(LEFT, TOP - 20.0, r#"font-weight="bold""#, title)];
    for value in ticks(highest) {
        elements.push(format!(r##"<path d="M{LEFT} {}h{WIDTH}" stroke="#ddd"/>"##, y(value)));
        elements.push(text(LEFT - 8.0, y(value) + 4.0, r#"text-anchor="end""#, &format!("{value}{unit}")));
    }
    for time in ticks(longest) {
        elements.push(text(x(time), y(0.0) + 20.0, r#"text-anchor="middle""#, &format!("{time} s")));
    }
    for (((name, values), colour), left) in lines.iter().zip(COLOURS).zip([LEFT, LEFT + WIDTH / 4.0]) {
        let point = |(window, value): (usize, &f64)| format!("{},{} ", x(seconds(window + 1)), y(*value));
        let points = String::from_iter(values.iter().enumerate().map(point));
        elements
            .push(format!(r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#));
        elements.push(text(left, y(0.0) + 44.0, &format!(r#"fill="{colour}""#), name));
    }
    format!("{HEADER}\n{}\n</svg>\n", elements.join("\n"))
}

/// Up to six round values, from 0 to `last`.
fn ticks(last: f64) -> impl Iterator<Item = f64> {
    let power = 10_f64.powf((last / 5.0).log10().floor());
    let step = [1.0, 2.0, 5.0].into_iter().find(|step| 5.0 * step * power >= last).unwrap_or(10.0) * power;
    (0..).map(move |number| f64::from(number) * step).take_while(move |tick| *tick <= last)
}

const HEADER: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 720 310" font-family="sans-serif" font-size="13">
<rect width="720" height="310" fill="white"/>"#;
const COLOURS: [&str; 2] = ["#0b62a4", "#b35900"];
const LEFT: f64 = 80.0;
const TOP: f64 = 50.0;
const WIDTH: f64 = 610.0;
const HEIGHT: f64 = 200.0;
