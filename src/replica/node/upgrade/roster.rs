//! The members with their builds, and the settings that follow from them. Pure functions, apart
//! from [`Roster::read`].

use crate::node::NodeHandle;
use ferrolite_base::command::{FeatureLevel, MemoryLimit, Settings, Zone};
use ferrolite_transport::net::{NetHandle, Profile};
use raft::{Member, NodeId, Suffrage};

/// What a member without `-auth` tells its clients and its operator.
pub const LACKS_USERS: &str = "this node serves nothing, because its cluster has users and it was started without -auth. \
     Add that flag, or turn the users off by starting all voters with -trust-network";

pub(crate) struct RosterEntry {
    pub member: Member,
    pub is_own: bool,
    /// `None`: it has not responded since this process started.
    pub profile: Option<Profile>,
}

impl RosterEntry {
    pub fn votes(&self) -> bool {
        self.member.suffrage == Suffrage::Voter
    }

    fn foreign_keys(&self) -> Option<bool> {
        self.profile.as_ref()?.foreign_keys
    }
}

/// The value of `-fk`, if the flag is given.
fn fk_choice(profile: &Profile) -> Option<bool> {
    profile.foreign_keys.filter(|_| !profile.lacks_fk_flag)
}

pub(crate) struct Roster {
    pub entries: Vec<RosterEntry>,
    pub in_force: Settings,
}

impl Roster {
    pub fn read(node: &NodeHandle, net: &NetHandle, own_id: &str) -> Roster {
        let entry = |member: Member| {
            let is_own = *member.id.0 == *own_id;
            let profile = if is_own { net.builds().own() } else { net.builds().of(&member.id) };
            RosterEntry { member, is_own, profile }
        };
        Roster {
            entries: node.members().into_iter().map(entry).collect(),
            in_force: node.settings(),
        }
    }

    pub fn profiles(&self) -> impl Iterator<Item = &Profile> {
        self.entries.iter().filter_map(|entry| entry.profile.as_ref())
    }

    pub fn own(&self) -> Option<&Profile> {
        self.entries.iter().find(|entry| entry.is_own)?.profile.as_ref()
    }

    pub fn commit_limit(&self) -> Option<(u64, NodeId)> {
        let limit = |entry: &RosterEntry| {
            Some((entry.profile.as_ref()?.commit_bytes_max?, entry.member.id.clone()))
        };
        self.entries.iter().filter_map(limit).min()
    }

    /// The change that the known builds and flags ask for. Every member must confirm its profile
    /// before it is proposed. `own_zone` is this node's `-time-zone`. `origin` has what no flag
    /// chooses, for the first settings of a new or restored cluster.
    pub fn change(&self, own_zone: Option<&Zone>, origin: Option<&Settings>) -> Option<Settings> {
        let allowed = self.profiles().map(|profile| profile.level_allowed).min()?;
        self.change_to(allowed.max(self.in_force.level), own_zone, origin)
    }

    /// The change that needs no absent member. A new or restored cluster has no rollback to keep
    /// possible, so it gets all its first settings at once.
    pub fn rise(&self, own_zone: Option<&Zone>, origin: Option<&Settings>) -> Option<Settings> {
        if self.in_force.level.is_served() || self.holder().is_some() {
            None
        } else if origin.is_some() && !self.in_force.level.logs_settings() {
            self.change(own_zone, origin)
        } else {
            let change = self.change_to(FeatureLevel::SERVED_MIN, own_zone, None);
            change.filter(|_| self.deciding_absentee().is_none())
        }
    }

    /// A member of the previous release that keeps the cluster below the levels of this one.
    pub fn holder(&self) -> Option<&RosterEntry> {
        let holds = |it: &Profile| !it.level_allowed.is_served();
        let holder = self.entries.iter().find(|it| it.profile.as_ref().is_some_and(holds));
        holder.filter(|_| !self.in_force.level.is_served())
    }

    fn voters(&self) -> impl Iterator<Item = &RosterEntry> {
        self.entries.iter().filter(|entry| entry.votes())
    }

    fn voters_with_fk(&self, value: bool) -> usize {
        self.voters().filter(|entry| entry.foreign_keys() == Some(value)).count()
    }

    /// An absent voter whose `-fk` decides which of the replicas of level 1 are kept.
    fn deciding_absentee(&self) -> Option<&RosterEntry> {
        let minority = 1..=self.voters().count() / 2;
        let is_open = [false, true].iter().all(|it| minority.contains(&self.voters_with_fk(*it)));
        let absent = self.voters().find(|entry| entry.profile.is_none());
        absent.filter(|_| is_open && !self.in_force.level.logs_settings())
    }

    /// Why the cluster cannot reach a level at which this node takes writes.
    fn level_warning(&self) -> Option<String> {
        let held = self.holder().map(|entry| {
            format!(
                "this node takes no writes, because node {} holds the feature level at {}. Put \
                 the old program back, or {}",
                entry.member.id,
                self.in_force.level,
                FeatureLevel::way_to_upgrade()
            )
        });
        held.or_else(|| {
            Some(format!(
                "the cluster takes no writes, because its voters have applied the log with \
                 different values of -fk, and that of node {} decides. Start that node. If it is \
                 lost, remove it, and the leader's value holds",
                self.deciding_absentee()?.member.id
            ))
        })
    }

    fn change_to(
        &self,
        level: FeatureLevel,
        own_zone: Option<&Zone>,
        origin: Option<&Settings>,
    ) -> Option<Settings> {
        let origin = origin.filter(|_| !self.in_force.level.logs_settings());
        let choice = match self.in_force.level.logs_settings() {
            true => self.unanimous(fk_choice).or(self.in_force.fk_choice()),
            false => self.first_fk_choice(origin),
        };
        let zone = match origin {
            Some(origin) => own_zone.unwrap_or(&origin.zone),
            None => own_zone.filter(|own| self.agree_on(own)).unwrap_or(&self.in_force.zone),
        };
        let wanted = Settings {
            level,
            foreign_keys: choice == Some(true),
            lacks_fk_choice: choice.is_none(),
            keys_max: self.keys_max(level),
            requires_users: self.requires_users(),
            zone: zone.clone(),
            write_memory: self.write_memory(),
        };
        Some(wanted.within_level()).filter(|it| level.is_served() && *it != self.in_force)
    }

    /// The part of [`Roster::change`] that needs only the profiles of the voters.
    pub fn change_of_users(&self) -> Option<Settings> {
        let wanted = Settings { requires_users: self.requires_users(), ..self.in_force.clone() };
        Some(wanted.within_level()).filter(|it| *it != self.in_force)
    }

    /// The part of [`Roster::change`] that follows the smallest member.
    pub fn change_of_memory(&self) -> Option<Settings> {
        let wanted = Settings { write_memory: self.write_memory(), ..self.in_force.clone() };
        Some(wanted.within_level()).filter(|it| *it != self.in_force)
    }

    /// The member that sets the limit keeps doing so while it is away, and among equals.
    fn write_memory(&self) -> Option<MemoryLimit> {
        let limits = self.entries.iter().filter_map(|entry| {
            let member = &*entry.member.id.0;
            let logged = self.in_force.write_memory.as_ref().filter(|it| it.member == member);
            let told = entry.profile.as_ref().and_then(|it| it.write_mib_max);
            Some((told.or(logged.map(|it| it.mib))?, logged.is_none(), member))
        });
        limits.min().map(|(mib, _, member)| MemoryLimit { mib, member: member.to_owned() })
    }

    fn requires_users(&self) -> bool {
        let all_voters = |has: fn(&Profile) -> bool| {
            let mut voters = self.voters();
            voters.all(|entry| entry.profile.as_ref().is_some_and(has))
        };
        !all_voters(|it| it.trusts_network)
            && (self.in_force.requires_users || all_voters(|it| it.has_users == Some(true)))
    }

    /// The value that all members ask for, if there is one.
    fn unanimous<'a, T: PartialEq>(&'a self, ask: impl Fn(&'a Profile) -> Option<T>) -> Option<T> {
        let mut values = self.profiles().map(ask);
        let first = values.next()?;
        values.all(|value| value == first).then_some(first)?
    }

    /// At level 1, each node applies its own flag, so most voters decide. In a tie this node does.
    fn first_fk_choice(&self, origin: Option<&Settings>) -> Option<bool> {
        let own = self.in_force.foreign_keys;
        let value = own != (2 * self.voters_with_fk(!own) > self.voters().count());
        let is_given = self.profiles().any(|profile| fk_choice(profile) == Some(value));
        origin.filter(|_| !is_given).map_or(Some(value), Settings::fk_choice)
    }

    /// Whether all members ask for this zone. The one in force gets new rules only when all have
    /// them, or it would change with each leader.
    fn agree_on(&self, zone: &Zone) -> bool {
        self.unanimous(|profile| Some(profile.zone.as_ref()?.0.as_str())) == Some(zone.name())
            && (zone.name() != self.in_force.zone.name()
                || self.unanimous(|profile| profile.zone.as_ref()).is_some())
    }

    /// The limit of keys at `level`. If that gives it a new meaning, it is the largest that a
    /// member asks for, which breaks no promise. Otherwise it changes when all ask for the same.
    fn keys_max(&self, level: FeatureLevel) -> u64 {
        let now = self.in_force.level;
        if now.has_key_budget() && now.keeps_all_keys() == level.keeps_all_keys() {
            return self.unanimous(|profile| profile.keys_max).unwrap_or(self.in_force.keys_max);
        }
        let largest = self.profiles().filter_map(|profile| profile.keys_max).max();
        largest.unwrap_or(Settings::KEYS_UNLIMITED)
    }

    /// Why the level is below the newest one of this build. `silent`: who did not confirm.
    pub fn holds(&self, silent: Option<&str>) -> Vec<String> {
        let level = self.in_force.level;
        let hold = |entry: &RosterEntry| {
            let why = match &entry.profile {
                Some(profile) if profile.level_newest <= level => {
                    format!("runs Ferrolite {}", profile.version)
                }
                Some(profile) if profile.level_allowed <= level => {
                    format!("has -feature-level-max {}", profile.level_allowed)
                }
                Some(_) if silent != Some(&*entry.member.id.0) => return None,
                _ => "has not answered".to_owned(),
            };
            Some(format!("node {} {why}", entry.member.id))
        };
        self.entries.iter().filter(|_| level < FeatureLevel::NEWEST).filter_map(hold).collect()
    }

    pub fn has_mixed_engines(&self) -> bool {
        self.own().is_some_and(|own| self.profiles().any(|other| other.engine != own.engine))
    }

    pub fn has_own_engine(&self, id: &str) -> bool {
        let entry = self.entries.iter().find(|entry| *entry.member.id.0 == *id);
        let other = entry.and_then(|entry| entry.profile.as_ref());
        self.own().zip(other).is_some_and(|(own, other)| own.engine == other.engine)
    }

    /// Members apply the log with different values of `-fk`. Only level 1 lets them.
    pub fn has_mixed_flags(&self) -> bool {
        let differs =
            |entry: &RosterEntry| entry.foreign_keys() == Some(!self.in_force.foreign_keys);
        !self.in_force.level.logs_settings() && self.entries.iter().any(differs)
    }

    /// What the operator of this node must know about the flags that are settings of the cluster.
    pub fn flag_warnings(&self) -> Vec<String> {
        let warnings = [
            self.level_warning(),
            self.foreign_keys_warning(),
            self.keys_max_warning(),
            self.zone_warning(),
        ];
        warnings.into_iter().flatten().chain(self.users_warnings()).collect()
    }

    /// Such a member cannot show its own alarms, so the others name it.
    fn users_warnings(&self) -> impl Iterator<Item = String> {
        let lacks_users = |entry: &&RosterEntry| {
            self.in_force.requires_users
                && entry.profile.as_ref().is_some_and(|it| it.has_users == Some(false))
        };
        self.entries.iter().filter(lacks_users).map(|entry| match entry.is_own {
            true => LACKS_USERS.to_owned(),
            false => format!("node {} serves nothing, because it has no -auth", entry.member.id),
        })
    }

    fn keys_max_warning(&self) -> Option<String> {
        let own = self.own()?.keys_max?;
        let in_force = self.in_force.keys_max;
        let here = Settings { keys_max: own, ..self.in_force.clone() }.within_level().keys_max;
        let flag = |keys| format!("-idempotency-keys-max={}", Settings::shown_keys_max(keys));
        (here != in_force).then(|| overruled(&flag(own), &flag(in_force)))
    }

    fn zone_warning(&self) -> Option<String> {
        let (name, checksum) = self.own()?.zone.as_ref()?;
        let in_force = &self.in_force.zone;
        let flag = |name| format!("-time-zone={name}");
        if name == in_force.name() {
            let advice = "They change when all members run with the flag and the same zone files";
            return (*checksum != in_force.checksum()).then(|| {
                format!("this node has other rules for {name} than the cluster. {advice}")
            });
        }
        Some(match self.in_force.level.has_time_zone() {
            true => overruled(&flag(name.as_str()), &flag(in_force.name())),
            false => format!("{} needs feature level 9, so the cluster uses UTC", flag(name)),
        })
    }

    fn foreign_keys_warning(&self) -> Option<String> {
        if self.has_mixed_flags() {
            return Some(
                "the nodes were started with different values of -fk, and their replicas can diverge: give all the same value"
                    .to_owned(),
            );
        }
        let own = fk_choice(self.own()?)?;
        let in_force = self.in_force.fk_choice();
        let flag = |value| format!("-fk={value}");
        let shown = in_force.map_or("lack of a choice".to_owned(), flag);
        (Some(own) != in_force).then(|| overruled(&flag(own), &shown))
    }
}

fn overruled(own: &str, in_force: &str) -> String {
    format!(
        "this node was started with {own}, but follows the cluster's {in_force}. The setting changes when all members run with the \
         new value"
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use raft::{Incarnation, NodeId};

    const SERVED: u8 = FeatureLevel::SERVED_MIN.0;
    /// A member may allow this level even if this build does not know it.
    const NEXT: u8 = SERVED + 1;

    /// Voters `0`, `1`, ... with allowed level and `-fk`. The first is this node.
    pub fn roster(level: u8, foreign_keys: bool, members: &[(u8, bool)]) -> Roster {
        let entry = |(at, (allowed, foreign_keys)): (usize, &(u8, bool))| RosterEntry {
            member: Member {
                id: NodeId(at.to_string().into()),
                incarnation: Incarnation(1),
                suffrage: Suffrage::Voter,
                address: "".into(),
            },
            is_own: at == 0,
            profile: Some(Profile {
                level_newest: FeatureLevel::NEWEST,
                level_allowed: FeatureLevel(*allowed),
                foreign_keys: Some(*foreign_keys),
                run: at as u64,
                ..Profile::default()
            }),
        };
        let entries = members.iter().enumerate().map(entry).collect();
        Roster { entries, in_force: Settings::new(FeatureLevel(level), foreign_keys) }
    }

    #[test]
    fn the_level_rises_with_the_last_member_and_never_falls() {
        let (holding, free) = ((SERVED, false), (NEXT, false));
        assert_eq!(roster(SERVED, false, &[free, holding]).change(None, None), None);
        let old = roster(1, false, &[holding, free]);
        assert_eq!(old.change(None, None).unwrap().level.0, SERVED);
        assert_eq!(roster(SERVED, false, &[free, free]).change(None, None).unwrap().level.0, NEXT);
        assert_eq!(roster(NEXT, false, &[holding, holding]).change(None, None), None);
    }

    #[test]
    fn a_member_holds_the_level_by_its_flag_or_by_its_silence() {
        let (newest, before) = (FeatureLevel::NEWEST.0, FeatureLevel::NEWEST.0 - 1);
        let held = roster(before, false, &[(newest, false), (before, false)]);
        assert_eq!(held.holds(None), [format!("node 1 has -feature-level-max {before}")]);
        let free = roster(before, false, &[(newest, false); 2]);
        assert_eq!(free.holds(Some("1")), ["node 1 has not answered"]);
    }

    #[test]
    fn an_old_cluster_rises_without_absent_members_but_not_against_a_present_one() {
        let risen = |level, members: &[(u8, bool)]| {
            let mut roster = roster(level, false, members);
            roster.entries.last_mut().unwrap().profile = None;
            roster.rise(None, None).map(|it| (it.level.0, it.foreign_keys))
        };
        let (off, on) = ((NEXT, false), (NEXT, true));
        assert_eq!(risen(4, &[off, off, (4, false)]), Some((SERVED, false)));
        assert_eq!(risen(4, &[off, (6, false), off]), None);
        assert_eq!(roster(4, false, &[off, (6, false)]).change(None, None), None);
        assert_eq!(risen(SERVED - 1, &[off, off, off]), Some((SERVED, false)));
        assert_eq!(risen(SERVED - 1, &[off, (SERVED - 1, false), off]), None);
        assert_eq!(risen(SERVED, &[off, off, off]), None, "the next level needs every member");
        assert_eq!(risen(1, &[off, on, on, on, off]), Some((SERVED, true)));
        assert_eq!(risen(1, &[off, off, on]), Some((SERVED, false)));
        assert_eq!(risen(1, &[off, on, on]), None, "the absent voter decides whose rows stay");
        assert_eq!(risen(1, &[on, off, off]), None);
    }

    #[test]
    fn a_new_cluster_gets_all_its_first_settings_without_a_silent_member() {
        let new = Settings { lacks_fk_choice: true, ..Settings::new(FeatureLevel::NEWEST, false) };
        let first = |members: &[(u8, bool)]| {
            let mut roster = roster(1, false, members);
            roster.entries.last_mut().unwrap().profile = None;
            roster.rise(None, Some(&new)).map(|it| it.level.0)
        };
        assert_eq!(first(&[(NEXT, false), (NEXT, true), (NEXT, true)]), Some(NEXT));
        assert_eq!(first(&[(NEXT, false), (SERVED, false), (NEXT, false)]), Some(SERVED));
        assert_eq!(first(&[(NEXT, false), (SERVED - 1, false), (NEXT, false)]), None);
    }

    #[test]
    fn a_cluster_that_cannot_rise_names_the_member_and_the_remedy() {
        let held = roster(7, false, &[(9, false), (7, false)]).level_warning().unwrap();
        assert!(held.contains("node 1 holds") && held.contains("replace them together"), "{held}");
        let mut split = roster(1, false, &[(9, false), (9, true), (9, true)]);
        assert_eq!(split.level_warning(), None);
        split.entries[2].profile = None;
        assert!(split.level_warning().unwrap().contains("that of node 2 decides"));
    }

    #[test]
    fn most_voters_choose_the_first_value_and_all_members_a_later_one() {
        let chosen = |level, flags: &[bool]| {
            let members: Vec<_> = flags.iter().map(|flag| (SERVED, *flag)).collect();
            roster(level, false, &members).change(None, None).map(|settings| settings.foreign_keys)
        };
        assert_eq!(chosen(1, &[false, true, true]), Some(true));
        assert_eq!(chosen(1, &[false, true]), Some(false));
        assert_eq!(chosen(SERVED, &[true, true, false]), None);
        assert_eq!(chosen(SERVED, &[true, true, true]), Some(true));
    }

    #[test]
    fn the_first_budget_of_keys_is_the_largest_and_all_members_choose_a_later_one() {
        let with = |level, allowed, flags: [u64; 3]| {
            let mut roster = roster(level, false, &[(allowed, false); 3]);
            for (entry, flag) in roster.entries.iter_mut().zip(flags) {
                entry.profile.as_mut().unwrap().keys_max = Some(flag);
            }
            (
                roster.change(None, None).map(|settings| settings.keys_max),
                roster.flag_warnings().len(),
            )
        };
        assert_eq!(with(3, 3, [2000; 3]), (None, 1), "only the hold at level 3 is reported");
        assert_eq!(with(3, SERVED, [2000, 3000, 2000]), (Some(3000), 0));
        assert_eq!(with(SERVED, SERVED, [2000, 2000, 3000]), (None, 1));
        assert_eq!(with(SERVED, SERVED, [2000; 3]), (Some(2000), 1));
        assert_eq!(with(SERVED, SERVED, [Settings::KEYS_UNLIMITED; 3]), (None, 0));
        let unlimited = Settings::KEYS_UNLIMITED;
        assert_eq!(with(8, 9, [unlimited, 2000, 2000]), (Some(unlimited), 0));
    }

    #[test]
    fn the_memory_of_a_write_follows_the_smallest_member_even_while_that_is_away() {
        let next = |told: &[Option<u16>]| {
            let mut roster = roster(9, false, &vec![(9, false); told.len()]);
            roster.in_force.write_memory = Some(MemoryLimit { mib: 88, member: "1".into() });
            for (entry, mib) in roster.entries.iter_mut().zip(told) {
                entry.profile = mib.map(|_| Profile { write_mib_max: *mib, ..Profile::default() });
            }
            roster.change_of_memory().and_then(|it| it.write_memory).map(|it| (it.mib, it.member))
        };
        assert_eq!(next(&[Some(88), Some(88), None]), None);
        assert_eq!(next(&[Some(400), None, Some(400)]), None);
        assert_eq!(next(&[Some(400), None, Some(20)]), Some((20, "2".into())));
        assert_eq!(next(&[Some(400), Some(300), None]), Some((300, "1".into())));
        assert_eq!(next(&[Some(400)]), Some((400, "0".into())));
    }

    /// A cluster at `level` whose members allow level 9, and have these values of `-fk`.
    fn with_choices(level: u8, in_force: Option<bool>, flags: &[Option<bool>]) -> Roster {
        let members: Vec<_> = flags.iter().map(|flag| (9, *flag == Some(true))).collect();
        let mut roster = roster(level, in_force == Some(true), &members);
        roster.in_force.lacks_fk_choice = in_force.is_none();
        for (entry, flag) in roster.entries.iter_mut().zip(flags) {
            entry.profile.as_mut().unwrap().lacks_fk_flag = flag.is_none();
        }
        roster
    }

    #[test]
    fn only_a_new_cluster_asks_and_a_missing_flag_changes_nothing() {
        let (on, off) = (Some(true), Some(false));
        let new = Settings { lacks_fk_choice: true, ..Settings::new(FeatureLevel::NEWEST, false) };
        let restored = Settings::new(FeatureLevel::NEWEST, true);
        for (level, in_force, flags, origin, expected) in [
            (1, off, [None, None, None], Some(&new), None),
            (1, off, [None, None, on], Some(&new), None),
            (1, off, [None, on, on], Some(&new), on),
            (1, off, [None, None, off], Some(&new), off),
            (1, off, [None, None, None], Some(&restored), on),
            (1, off, [off, off, off], Some(&restored), off),
            (1, off, [None, None, None], None, off),
            (8, off, [None, None, None], Some(&new), off),
            (8, off, [None, None, off], Some(&new), off),
            (8, on, [None, None, None], Some(&new), on),
            (8, off, [None, None, None], None, off),
            (9, off, [None, None, None], Some(&new), off),
            (8, on, [None, None, None], None, on),
            (9, on, [off, off, None], None, on),
            (9, None, [off, off, None], None, None),
            (9, None, [off, off, off], None, off),
            (9, None, [on, on, on], None, on),
        ] {
            let roster = with_choices(level, in_force, &flags);
            let next = roster.change(None, origin).unwrap_or(roster.in_force);
            assert_eq!(next.fk_choice(), expected, "{level} {in_force:?} {flags:?}");
        }
        let held = roster(1, false, &[(SERVED - 1, false)]).change(None, Some(&new));
        assert_eq!(held, None);
    }

    #[test]
    fn a_zone_changes_with_all_flags_and_its_rules_with_all_files() {
        let zone = Zone::named("JST-9").unwrap();
        let agrees = |in_force: &Zone, other: Option<(&str, u32)>| {
            let mut roster = roster(9, false, &[(9, false); 2]);
            roster.in_force.zone = in_force.clone();
            for (entry, flag) in roster.entries.iter_mut().zip([Some(("JST-9", 1)), other]) {
                entry.profile.as_mut().unwrap().zone = flag.map(|(name, sum)| (name.into(), sum));
            }
            roster.agree_on(&zone)
        };
        let utc = Zone::default();
        assert!(!agrees(&utc, None) && !agrees(&utc, Some(("KST-9", 1))));
        assert!(agrees(&utc, Some(("JST-9", 2))));
        assert!(!agrees(&zone, Some(("JST-9", 2))) && agrees(&zone, Some(("JST-9", 1))));
    }
}
