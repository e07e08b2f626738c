//! Names the release that can replay an entry whose results differ in this one.

use ferrolite_base::command::FeatureLevel;

/// The first release with each feature level, from level 1 on.
const RELEASES: [&str; FeatureLevel::NEWEST.0 as usize] =
    ["0.1.0", "0.2.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0"];

/// A sentence, without its full stop, about an entry of this level that the caller has just named.
pub fn who_replays(level: FeatureLevel) -> String {
    let release = RELEASES[usize::from(level.0).clamp(1, RELEASES.len()) - 1];
    if level < FeatureLevel::NEWEST {
        format!("That entry is of feature level {level}, so Ferrolite {release} can replay it")
    } else {
        format!(
            "That entry is of feature level {level}, so no release before {release} can replay it"
        )
    }
}
