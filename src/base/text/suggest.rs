//! "Did you mean": finds the name that a mistyped word stands for.

/// The name that differs least from the word, if it is similar enough.
pub fn closest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word: Vec<char> = word.to_lowercase().chars().collect();
    let differences_max = (word.len() / 3).clamp(1, 3);
    let mut best = None;
    for name in names {
        let letters: Vec<char> = name.to_lowercase().chars().collect();
        if letters.len().abs_diff(word.len()) > differences_max {
            continue;
        }
        let differences = distance(&word, &letters);
        if differences <= differences_max && best.is_none_or(|(least, _)| differences < least) {
            best = Some((differences, name));
        }
    }
    best.map(|(_, name)| name)
}

/// Like [`closest`], but also takes the shortest name that begins or ends with the word.
pub fn meant<'a>(word: &str, names: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let is_part = |name: &&str| word.len() > 2 && (name.starts_with(word) || name.ends_with(word));
    // Every letter is close to every other one.
    let words = names.filter(|name| name.len() > 1);
    closest(word, words.clone()).or_else(|| words.filter(is_part).min_by_key(|name| name.len()))
}

/// How many letters must be added, removed, replaced or exchanged with their neighbour.
fn distance(a: &[char], b: &[char]) -> usize {
    let mut rows = vec![vec![0; b.len() + 1]; a.len() + 1];
    for i in 0..=a.len() {
        for j in 0..=b.len() {
            rows[i][j] = match (i, j) {
                (0, _) => j,
                (_, 0) => i,
                _ => {
                    let replaced = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
                    let shifted = rows[i - 1][j].min(rows[i][j - 1]) + 1;
                    let is_exchanged =
                        i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1];
                    let exchanged = if is_exchanged { rows[i - 2][j - 2] + 1 } else { usize::MAX };
                    replaced.min(shifted).min(exchanged)
                }
            };
        }
    }
    rows[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_finger_is_recognised() {
        let names = ["flights", "airlines", "dep_delay", "id", "SELECT"];
        for (word, expected) in [
            ("flight", Some("flights")),
            ("flihgts", Some("flights")),
            ("dep_dly", Some("dep_delay")),
            ("selct", Some("SELECT")),
            ("di", Some("id")),
            ("weather", None),
            ("x", None),
        ] {
            assert_eq!(closest(word, names), expected, "{word}");
        }
    }
}
