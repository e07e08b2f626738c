//! Sizes as people write them: `83 MB`, `1.2 kB`. Pure functions.

const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/// Writes a number of bytes with an SI unit (steps of 1000). Numbers below ten have one decimal,
/// larger ones have none. Fewer than ten bytes are written as plain bytes.
pub fn friendly(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut unit_bytes: u64 = 1;
    while bytes / unit_bytes >= 1000 {
        unit += 1;
        unit_bytes *= 1000;
    }
    // Tenths of the unit, rounded to the nearest. In integers, because floating point would round
    // 1.05 down.
    let tenths = (u128::from(bytes) * 10 + u128::from(unit_bytes / 2)) / u128::from(unit_bytes);
    if tenths < 100 {
        return format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit]);
    }
    let whole = (u128::from(bytes) + u128::from(unit_bytes / 2)) / u128::from(unit_bytes);
    format!("{whole} {}", UNITS[unit])
}

/// Reads a size such as `5000000`, `500kB`, `1.5 GB` or `512Mi`. `None`: it is not a size. Units
/// with an `i` are powers of 1024.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) =
        text.split_at(text.bytes().take_while(|b| b"0123456789.".contains(b)).count());
    let unit = unit.trim().to_ascii_lowercase();
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    if unit.is_empty() {
        return number.parse().ok();
    }
    let (letter, step) = unit.strip_suffix('i').map_or((unit, 1000u128), |letter| (letter, 1024));
    let power = ["k", "m", "g", "t"].iter().position(|known| *known == letter)? as u32 + 1;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = 10u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(step.pow(power))? / scale).try_into().ok()
}

/// Writes a size so that [`parse`] reads the same number: `64MiB`, `1GB`, `1234`.
pub(crate) fn exact(bytes: u64) -> String {
    let units = ["k", "M", "G", "T"].into_iter().zip(1..).flat_map(|(letter, power)| {
        [
            (1000u64.pow(power), format!("{letter}B")),
            (1024u64.pow(power), letter.to_uppercase() + "iB"),
        ]
    });
    match units.filter(|(unit, _)| bytes > 0 && bytes.is_multiple_of(*unit)).max() {
        Some((unit, name)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::{exact, friendly, parse};

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("5000", Some(5000)),
            ("64MB", Some(64_000_000)),
            ("64 m", Some(64_000_000)),
            ("2GiB", Some(2 << 30)),
            ("500kB", Some(500_000)),
            ("", None),
            ("MB", None),
            ("-1", None),
            ("1.5GB", Some(1_500_000_000)),
            ("512Mi", Some(512 << 20)),
            ("0.5Gi", Some(512 << 20)),
            ("1.5", None),
            ("1.2.3GB", None),
            (".GB", None),
            ("5i", None),
            ("5 apples", None),
            ("99999999999TB", None),
        ] {
            assert_eq!(parse(text), bytes, "{text:?}");
        }
    }

    #[test]
    fn exact_sizes_are_read_back() {
        for text in ["0", "1234", "4KiB", "64MiB", "1GB", "1500MB"] {
            assert_eq!(exact(parse(text).expect(text)), text);
        }
    }

    #[test]
    fn sizes_are_rounded_to_two_significant_digits() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1_000, "1.0 kB"),
            (1_200_000, "1.2 MB"),
            (9_949, "9.9 kB"),
            (9_950, "10 kB"),
            (82_854_982, "83 MB"),
            (4_096, "4.1 kB"),
            (999_999, "1000 kB"),
            (1_000_000_000_000, "1.0 TB"),
            (u64::MAX, "18 EB"),
        ] {
            assert_eq!(friendly(bytes), text);
        }
    }
}
