//! Draws how times are distributed, as an SVG. Pure.
//!
//! To the right, each step is ten times as rare: 90 %, 99 %, 99.9 %. So the slow requests, which
//! people remember, get as much space as the others. Upwards, times are on a logarithmic scale too.

use super::histogram::Histogram;
use super::report::grouped;
use quick_xml::escape::partial_escape;
use std::fmt::Write;

const WIDTH: f64 = 800.0;
const HEIGHT: f64 = 440.0;
/// Margins around the lines: left, right, above, below.
const LEFT: f64 = 70.0;
const RIGHT: f64 = 40.0;
const ABOVE: f64 = 70.0;
const BELOW: f64 = 40.0;
/// Colours that people with any kind of sight can tell apart, on light and on dark.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9"];
const STYLE: &str = "svg{color-scheme:light dark;background:light-dark(#fff,#16181d);font:13px system-ui,sans-serif}\
text{fill:light-dark(#222,#ddd)}.title{font-size:15px;font-weight:600}.grid{stroke:light-dark(#ddd,#3a3d45)}\
.line{fill:none;stroke-width:2;stroke-linejoin:round}";

/// A line of the chart.
pub struct Line {
    pub name: String,
    pub times: Histogram,
}

/// The whole file. Lines without times are left out.
pub fn draw(title: &str, lines: &[Line]) -> String {
    let lines: Vec<&Line> = lines.iter().filter(|line| line.times.count() > 0).collect();
    let count = lines.iter().map(|line| line.times.count()).max().unwrap_or(1);
    // Powers of ten: how rare the rarest request is, and the shortest and the longest time.
    let rarest = (count as f64).log10().ceil().clamp(1.0, 7.0);
    let power = |time_ns: u64| (time_ns.max(1) as f64).log10();
    let shortest = lines.iter().map(|line| power(line.times.percentile_ns(0.0)));
    let shortest = shortest.fold(12.0, f64::min).floor();
    let longest = lines.iter().map(|line| power(line.times.max_ns()));
    let longest = longest.fold(shortest + 1.0, f64::max).ceil();
    let x = |rarity: f64| LEFT + rarity / rarest * (WIDTH - LEFT - RIGHT);
    let y = |time: f64| {
        HEIGHT - BELOW - (time - shortest) / (longest - shortest) * (HEIGHT - ABOVE - BELOW)
    };

    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\">\n\
         <title>{0}</title>\n<style>{STYLE}</style>\n<text class=\"title\" x=\"{LEFT}\" y=\"26\">{0}</text>\n",
        partial_escape(title)
    );
    for step in 0..=(longest - shortest) as i32 {
        let time = shortest + f64::from(step);
        let at = y(shortest + f64::from(step));
        let _ = writeln!(
            out,
            "<path class=\"grid\" d=\"M{LEFT} {at:.1}H{}\"/><text x=\"{}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
            WIDTH - RIGHT,
            LEFT - 8.0,
            at + 4.0,
            time_label(time as i32)
        );
    }
    // Half of the requests, and then the powers of ten.
    for step in 0..=rarest as i32 {
        let at = x(if step == 0 { 2_f64.log10() } else { step.into() });
        let _ = writeln!(
            out,
            "<path class=\"grid\" d=\"M{at:.1} {ABOVE}V{}\"/><text x=\"{at:.1}\" y=\"{}\" text-anchor=\"middle\">{}</text>",
            HEIGHT - BELOW,
            HEIGHT - BELOW + 20.0,
            share_label(step)
        );
    }
    let mut legend = LEFT;
    for (line, colour) in lines.iter().zip(COLOURS.iter().cycle()) {
        let own_rarest = (line.times.count() as f64).log10().min(rarest);
        let points = (0..=200).map(|step| {
            let rarity = own_rarest * f64::from(step) / 200.0;
            let percent = 100.0 - 100.0 / 10_f64.powf(rarity);
            format!("{:.1} {:.1}", x(rarity), y(power(line.times.percentile_ns(percent))))
        });
        let points = points.collect::<Vec<_>>().join("L");
        let _ = writeln!(
            out,
            "<path class=\"line\" stroke=\"{colour}\" d=\"M{points}\"/>\n\
             <path class=\"line\" stroke=\"{colour}\" d=\"M{legend:.0} 47h18\"/><text x=\"{:.0}\" y=\"51\">{}</text>",
            legend + 24.0,
            partial_escape(&line.name)
        );
        legend += 50.0 + 7.5 * line.name.chars().count() as f64;
    }
    out + "</svg>\n"
}

/// The time of ten to the power of `power` nanoseconds.
fn time_label(power: i32) -> String {
    let unit = ["ns", "us", "ms", "s"][(power / 3).clamp(0, 3) as usize];
    let power = power - (power / 3).clamp(0, 3) * 3;
    format!("{} {unit}", grouped(10_u64.pow(power.unsigned_abs())))
}

/// `99.9 %`: all requests but one in a thousand. For 0, one half.
fn share_label(power: i32) -> String {
    match power {
        0 => "50 %".to_owned(),
        1 => "90 %".to_owned(),
        2 => "99 %".to_owned(),
        _ => format!("99.{} %", "9".repeat(power as usize - 2)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_point_lies_inside_of_the_picture() {
        let mut times = Histogram::default();
        (1..=100_000_u64).for_each(|number| times.add(number * 997));
        let one = Line { name: "a<b & c".to_owned(), times };
        let none = Line { name: "nothing".to_owned(), times: Histogram::default() };
        let svg = draw("title", &[one, none]);
        assert!(svg.contains("a&lt;b &amp; c") && !svg.contains("nothing"), "{svg}");
        for label in [">50 %<", ">90 %<", ">99.999 %<", ">100 ns<", ">1 us<", ">100 ms<"] {
            assert!(svg.contains(label), "{label}: {svg}");
        }
        let (_, line) = svg.split_once("class=\"line\"").expect("a line");
        let (_, line) = line.split_once("d=\"M").expect("its points");
        let (line, _) = line.split_once('"').expect("their end");
        let points: Vec<(f64, f64)> = line
            .split('L')
            .map(|point| point.split_once(' ').expect("two numbers"))
            .map(|(x, y)| (x.parse().expect("a number"), y.parse().expect("a number")))
            .collect();
        assert_eq!(points.len(), 201);
        assert!(points.is_sorted_by(|one, next| one.0 <= next.0 && one.1 >= next.1));
        assert!(
            points.iter().all(|(x, y)| (LEFT..=WIDTH).contains(x) && (ABOVE..=HEIGHT).contains(y))
        );
        assert!(draw("", &[]).ends_with("</svg>\n"));
    }
}
