//! "Did you mean": finds the name that a mistyped word stands for.

/// The name that differs least from the word, if it is similar enough.
pub fn closest<'a>(word: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let length = word.chars().count();
    let differences_max = (length / 3).clamp(1, 3);
    let mut best = None;
    for name in names {
        let letters = name.to_lowercase();
        if letters.chars().count().abs_diff(length) > differences_max {
            continue;
        }
        let differences = strsim::osa_distance(&word, &letters);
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
