//! Random tables in random dialects. Each comes back equal, or with a question whose option makes
//! it equal.

use crate::fuzz_file;
use crate::rng::Rng;
use crate::tests::import;
use flate2::{Compression, write::GzEncoder};
use std::io::Write;

const SEEDS: u64 = 1500;
const TEXTS: [&str; 12] = [
    "Tea",
    "hot, green",
    "a;b",
    "say \"hi\"",
    "two\nlines",
    "Müller",
    "5\" pipe",
    "x|y",
    "a\tb",
    " wide ",
    "=1+1",
    "x'00ff'",
];

struct Locale {
    decimal: &'static str,
    thousands: &'static str,
    date: &'static str,
}

impl Locale {
    /// A value as it is written, and as it must be stored.
    fn value(&self, kind: usize, dice: &mut Rng) -> (String, String) {
        let (sign, bound) = (dice.pick(&["", "", "-"]), dice.pick(&[100, 9000, 9_000_000]));
        let whole = (1 + dice.index(bound)).to_string();
        let groups = whole.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
        let grouped = groups.collect::<Vec<_>>().join(self.thousands);
        let text = |text: &str| (text.to_owned(), format!("'{text}'"));
        match kind {
            0 => (format!("{sign}{grouped}"), format!("{sign}{whole}")),
            1 => {
                let fraction = dice.pick(&["5", "50", "25", "125", "0625"]);
                let stored = format!("{sign}{whole}.{}", fraction.trim_end_matches('0'));
                (format!("{sign}{grouped}{}{fraction}", self.decimal), stored)
            }
            2 => {
                let (month, day) = (1 + dice.index(12), 1 + dice.index(28));
                let (month, day) = (format!("{month:02}"), format!("{day:02}"));
                (self.date.replace('M', &month).replace('D', &day), format!("'2024-{month}-{day}'"))
            }
            3 => text(&format!("0{whole}")),
            _ => text(dice.pick(&TEXTS)),
        }
    }
}

/// A file, its table, and the options that leave no doubt.
fn random_file(dice: &mut Rng) -> (String, String, String) {
    let (decimal, thousands) =
        dice.pick(&[(".", ""), (".", ","), (".", "'"), (",", ""), (",", "."), (",", "\u{a0}")]);
    let date = dice.pick(&["2024-M-D", "D.M.2024", "D/M/2024", "M/D/2024", "2024/M/D"]);
    let locale = Locale { decimal, thousands, date };
    // Between commas, 1.234 is the clean form of a fraction.
    let separator = if thousands == "." { ";" } else { dice.pick(&[",", ";", "\t", "|"]) };
    let between = format!("{separator}{}", dice.pick(&["", "", " "]));
    let (end, quotes_all) = (dice.pick(&["\n", "\r\n", "\r"]), dice.index(4) == 0);
    let line = |fields: &[String]| {
        let fields = fields.iter().map(|text| {
            let is_special = text.contains(separator)
                || text.contains(['"', '\n'])
                || text.starts_with([' ', 'x']);
            match is_special || quotes_all && !text.is_empty() {
                true => format!("\"{}\"", text.replace('"', "\"\"")),
                false => text.clone(),
            }
        });
        fields.collect::<Vec<_>>().join(&between) + end
    };
    let kinds: Vec<usize> = (0..2 + dice.index(4)).map(|_| dice.index(6)).collect();
    let names = ["item", "price, EUR", "Größe", "unit price", "e"].map(String::from);
    let (names, padding) = (&names[..kinds.len()], separator.repeat(kinds.len() - 1));
    let expand = |text: &str| text.replace('~', &padding).replace('\n', end);
    let mut file =
        expand(dice.pick(&["", "", "\n", "Sales 2024\n", "Sales~\n~\n", "# by: x\n# on: y\n"]))
            + &line(names);
    let mut table = names.join(",");
    for _ in 0..=dice.index(8) {
        let values =
            kinds.iter().enumerate().map(|(at, kind)| match at > 0 && dice.index(8) == 0 {
                true => (String::new(), "NULL".to_owned()),
                false => locale.value(*kind, dice),
            });
        let (written, stored): (Vec<_>, Vec<_>) = values.unzip();
        file += &(line(&written) + &expand(dice.pick(&["", "", "", "", "", "\n", "~\n"])));
        table += &format!("({})", stored.join(","));
    }
    let order = if date.starts_with('M') { "mdy" } else { "dmy" };
    (file, table, format!("decimal={decimal}&dates={order}&footer=0"))
}

fn encode(text: &str, dice: &mut Rng) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    match dice.index(6) {
        0 => marked.into_bytes(),
        1 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        2 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        3 => {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
            gzip.write_all(text.as_bytes()).and_then(|()| gzip.finish()).expect("memory")
        }
        _ => text.into(),
    }
}

#[test]
fn a_random_table_comes_back_equal_or_with_a_question() {
    let (mut asked, mut wrong) = (0, String::new());
    for seed in 0..SEEDS {
        let mut dice = Rng::new(seed);
        let (text, expected, options) = random_file(&mut dice);
        let bytes = encode(&text, &mut dice);
        let (table, reported) = import(&bytes, "");
        if table != expected {
            asked += 1;
            let has_hint = table.is_empty()
                && ["decimal=", "dates=", "footer=0"].iter().any(|it| reported.contains(it));
            if !has_hint || import(&bytes, &options).0 != expected {
                wrong += &format!("seed {seed}: {text:?}\n{table:?}\n{expected:?}\n{reported}\n");
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:.4000}");
    assert!(asked < SEEDS / 10, "{asked} files need an option");
}

#[test]
fn both_passes_agree_on_a_damaged_file() {
    let json = r#"{"n":1,"data":[{"a":"é\n","b":[1,{"c":null}]}, /* c */ {"a":-1.5e3,"d":true}]}"#;
    for seed in 0..SEEDS {
        let mut dice = Rng::new(seed);
        let text = if seed % 2 == 0 { json.to_owned() } else { random_file(&mut dice).0 };
        let mut bytes = encode(&text, &mut dice);
        for _ in 0..=dice.index(3) {
            let at = dice.index(bytes.len());
            bytes[at] = dice.pick(b"\"\\,;\t\r\n {}[]:-.0e(\xc3\0");
        }
        fuzz_file(&bytes);
    }
}
