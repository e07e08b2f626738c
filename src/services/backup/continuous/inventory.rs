//! All backups at a location, of both kinds, and which of them a restore takes.

use super::catalog::{Backups, Catalog, Moment};
use super::forks::{self, Fork};
use super::name::{BASES, LOG, PAGES, parse_cluster};
use super::periodic_backups::{self, PeriodicBackups};
use super::table::{self, Part};
use super::timeline;
use crate::backup::destination::Destination;
use crate::backup::encryption::{Keys, marker};
use crate::backup::error::BackupError::{self, Failed, Undecided};
use crate::backup::history::Forked;
use crate::backup::lineage::{self, AMBIGUOUS, Origin, Timeline};
use crate::backup::periodic;
use crate::backup::periodic::listing::PeriodicBackup;
use crate::backup::storage::{Error, Location};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::time;
use ferrolite_replica::node::history::epoch;
use raft::{ClusterId, Index};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const LIST_TIME_MAX: Duration = Duration::from_secs(600);

/// What the operator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreTarget {
    pub moment: Moment,
    pub cluster: Option<ClusterId>,
    /// The name of a periodic backup.
    pub backup: Option<String>,
    /// The id of one of the histories of a cluster.
    pub history: Option<String>,
}

impl RestoreTarget {
    pub const NEWEST: RestoreTarget =
        RestoreTarget { moment: Moment::Newest, cluster: None, backup: None, history: None };
}

pub enum Choice<'a> {
    /// With the objects of the chosen history, if the cluster has several.
    Continuous(ClusterId, Option<&'a Backups>),
    Periodic(&'a PeriodicBackups, &'a PeriodicBackup),
}

/// The history that the operator names.
pub enum ChosenHistory<'a> {
    Continuous(ClusterId, &'a Fork),
    Periodic(&'a PeriodicBackups, &'a periodic::forks::Fork),
}

pub struct Inventory {
    pub location: Location,
    pub destination: Destination,
    pub catalog: Catalog,
    /// `None`: there are none.
    pub periodic: Option<PeriodicBackups>,
    timelines: Vec<Timeline>,
    /// The forks of each cluster in the catalog. Empty: it has one history.
    forks: BTreeMap<ClusterId, Vec<Fork>>,
    /// See [`Part::passed`]. Empty until [`Inventory::read_restore_tests`].
    passed: BTreeSet<String>,
}

impl Inventory {
    /// # Errors
    /// There are no backups, or the destination cannot be asked.
    pub fn find(
        location: &Location,
        keys: &Keys,
        cancel: &Cancel,
    ) -> Result<Inventory, BackupError> {
        let storage = location.open_directory(cancel)?;
        let destination = Destination { storage, cancel: cancel.clone(), keys: keys.clone() };
        // A file is no directory, and credentials may reach one kind only. But a failure that
        // passes must not hide the kind with the newer data.
        let (catalog, unread) = match Catalog::read(&*destination.storage) {
            Err(error) if error.may_pass() => return Err(error.into()),
            Err(error) => (Catalog::default(), Some(error)),
            Ok(catalog) => (catalog, None),
        };
        let is_continuous = !catalog.clusters.is_empty();
        let (periodic, unasked) = match PeriodicBackups::find(location, keys, cancel) {
            Err(error) if error.may_pass() => return Err(error.into()),
            Err(error) => (None, location.directory_and_name().is_ok().then_some(error)),
            Ok(periodic) if is_continuous && periodic.listing.unlisted.is_some() => (None, None),
            Ok(periodic) => (Some(periodic), None),
        };
        let loss = periodic.as_ref().and_then(PeriodicBackups::warning);
        let periodic = periodic.filter(|periodic| !periodic.listing.backups.is_empty());
        let known = periodic.as_ref().map_or(&[][..], |periodic| &periodic.listing.timelines);
        let holds =
            |prefix| destination.storage.list(prefix, LIST_TIME_MAX).is_ok_and(|it| !it.is_empty());
        let timelines = match unread {
            _ if is_continuous => timeline::read(&destination, known)?,
            None if holds(PAGES) || holds(LOG) => return Err(no_bases(location)),
            _ if periodic.is_some() => known.to_vec(),
            Some(error) => return Err(error.into()),
            None => {
                let mut found = destination.storage.list("", LIST_TIME_MAX)?;
                found.retain(|entry| !entry.name.ends_with(marker::NAME));
                return Err(no_backups(
                    location,
                    periodic_backups::instead_of_backups(location, &found),
                    loss,
                    unasked,
                ));
            }
        };
        let mut forks = BTreeMap::new();
        for (cluster, backups) in &catalog.clusters {
            forks.insert(*cluster, forks::find(&destination, *cluster, backups)?);
        }
        let location = location.clone();
        let passed = BTreeSet::new();
        Ok(Inventory { location, destination, catalog, periodic, timelines, forks, passed })
    }

    pub fn read_restore_tests(&mut self) -> Result<(), Error> {
        if !self.catalog.clusters.is_empty() {
            let listed = self.destination.storage.list(BASES, LIST_TIME_MAX)?;
            self.passed = listed.into_iter().map(|it| it.name).collect();
        }
        Ok(())
    }

    /// # Errors
    /// There is none with this id.
    pub fn history(&self, id: &str) -> Result<ChosenHistory<'_>, BackupError> {
        let continuous = self.forks.iter().find_map(|(cluster, forks)| {
            Some(ChosenHistory::Continuous(*cluster, forks.iter().find(|it| it.summary.id == id)?))
        });
        let periodic = self.periodic.as_ref().and_then(|periodic| {
            let mut forks = periodic.listing.forks.values().flatten();
            Some(ChosenHistory::Periodic(periodic, forks.find(|it| it.summary.id == id)?))
        });
        continuous.or(periodic).ok_or_else(|| {
            let known: String = self.fork_lists().map(|list| format!("\n{list}")).collect();
            Failed(format!("there is no history {id:?} at {}{known}", self.location))
        })
    }

    /// The histories of a cluster, if it has several.
    fn fork_list(&self, cluster: &str) -> Option<Forked> {
        let forks = parse_cluster(cluster).and_then(|cluster| self.forks.get(&cluster));
        let continuous = forks.into_iter().flatten().map(|it| &it.summary);
        let periodic = self.periodic.iter().flat_map(|it| it.listing.forks_of(cluster));
        Forked::of(cluster, continuous.chain(periodic.map(|it| &it.summary)))
    }

    /// Where a restore of `choice` leaves the old history. `replayed`: the last entry that it has
    /// taken from continuous backups.
    pub(super) fn fork_point(&self, choice: &Choice<'_>, replayed: Index) -> epoch::Forks {
        let point = match choice {
            Choice::Periodic(_, backup) => backup.id.clone().map(|id| (id.cluster, id.index)),
            Choice::Continuous(cluster, _) => Some((cluster.to_string(), replayed.0)),
        };
        // Clones write different entries at the same indexes.
        let proven = point.filter(|(cluster, _)| self.fork_list(cluster).is_none());
        proven.into_iter().map(|(cluster, index)| (cluster, (index, None))).collect()
    }

    /// One for each cluster that has several histories.
    pub fn fork_lists(&self) -> impl Iterator<Item = Forked> {
        self.timelines.iter().filter_map(|it| self.fork_list(&it.cluster))
    }

    /// The continuous backups, each history by itself.
    pub fn parts(&self) -> Vec<Part<'_>> {
        let mut parts = Vec::new();
        for (&cluster, backups) in &self.catalog.clusters {
            let forks = &self.forks[&cluster];
            let passed = &self.passed;
            parts.extend(forks.is_empty().then_some(Part {
                cluster,
                history: None,
                backups,
                passed,
            }));
            for Fork { summary, backups, .. } in forks {
                parts.push(Part { cluster, history: Some(&summary.id), backups, passed });
            }
        }
        parts
    }

    /// What a cluster that is restored from here replaces.
    pub fn origin(&self) -> Origin {
        Origin::of(&self.family())
    }

    /// Like [`Inventory::origin`], with what only the chosen backup tells.
    pub fn origin_of(&self, choice: &Choice<'_>) -> Origin {
        let file = match choice {
            Choice::Periodic(_, backup) if backup.id.is_none() => {
                Some((backup.entry.bytes, backup.stored_us()))
            }
            _ => None,
        };
        Origin { file, ..self.origin() }
    }

    /// The timelines, also those beside the one backup that the location may name.
    fn family(&self) -> Vec<Timeline> {
        let family = self.periodic.iter().flat_map(PeriodicBackups::family);
        lineage::ordered(self.timelines.iter().cloned().chain(family))
    }

    /// A setting outlasts the restore for which it has named a cluster, and must not undo what has
    /// been written since.
    fn refuse_replaced(&self, cluster: &str, moment: Moment) -> Result<(), BackupError> {
        let mut all = self.family();
        match moment {
            Moment::Newest => {}
            Moment::Time(time_us) => all.retain(|it| it.began_us <= time_us),
            Moment::Index(_) => return Ok(()),
        }
        let successors = lineage::successors(&all, cluster);
        let successors = Vec::from_iter(successors.iter().map(|it| it.cluster.as_str()));
        if successors.is_empty() {
            return Ok(());
        }
        Err(Undecided(format!(
            "the source names cluster {cluster} or one of its backups, but cluster {} has continued it. For the newest data, \
             name only the destination. To go back on purpose, run ferrolite restore -cluster {cluster}",
            successors.join(" or ")
        )))
    }

    /// # Errors
    /// There is no such backup, or the operator must choose among those that the text lists.
    pub fn choose(&self, wanted: &RestoreTarget) -> Result<Choice<'_>, BackupError> {
        if let (Some(pinned), None, None, None) =
            (self.location.cluster, wanted.cluster, &wanted.backup, &wanted.history)
        {
            self.refuse_replaced(&pinned.to_string(), wanted.moment)?;
        }
        let Some(id) = &wanted.history else { return self.choose_cluster(wanted) };
        match self.history(id)? {
            ChosenHistory::Continuous(cluster, fork) => {
                Ok(Choice::Continuous(cluster, Some(&fork.backups)))
            }
            ChosenHistory::Periodic(_, fork) => self.choose_cluster(&RestoreTarget {
                backup: Some(fork.tip.clone()),
                ..wanted.clone()
            }),
        }
    }

    /// The choice of `-auto-restore`, which has no flags.
    pub fn choose_at_start(&self) -> Result<Choice<'_>, BackupError> {
        let heads = lineage::heads(&self.timelines);
        if heads.len() < 2 || self.location.cluster.is_some() {
            let choice = self.choose(&RestoreTarget::NEWEST)?;
            if let Choice::Periodic(_, PeriodicBackup { id: Some(id), .. }) = choice {
                self.refuse_replaced(&id.cluster, Moment::Newest)?;
            }
            return Ok(choice);
        }
        let offers: String = heads.iter().map(|it| format!("  cluster={}\n", it.cluster)).collect();
        Err(Undecided(format!(
            "{AMBIGUOUS}, and there are backups of several clusters: add one of these parameters to \
             the URL, or \"cluster\": \"ID\" to the file\n{offers}{}",
            self.table()
        )))
    }

    fn choose_cluster(&self, wanted: &RestoreTarget) -> Result<Choice<'_>, BackupError> {
        let listing = self.periodic.as_ref().map(|periodic| &periodic.listing);
        let named = wanted.cluster.or(self.location.cluster);
        let (continuous, backup) = match (&wanted.backup, named, listing) {
            (Some(name), ..) => (None, listing.and_then(|listing| listing.named(name))),
            (None, None, Some(listing)) if self.catalog.clusters.is_empty() => {
                (None, listing.newest()?)
            }
            (None, named, _) => {
                let cluster = named.map_or_else(|| self.cluster_at(wanted.moment), Ok)?;
                self.fork_list(&cluster.to_string()).map_or(Ok(()), Err)?;
                if named.is_none() && wanted.moment == Moment::Newest {
                    self.refuse_unordered(cluster)?;
                }
                (Some(cluster), listing.and_then(|it| it.newest_of(&cluster.to_string())))
            }
        };
        let backup = self.periodic.as_ref().zip(backup);
        let is_newest = wanted.moment == Moment::Newest;
        let end =
            continuous.and_then(|cluster| Some(self.catalog.clusters.get(&cluster)?.tip()?.id));
        // The cluster may have made one kind of backup first, and then the other.
        let is_ahead = |backup: &PeriodicBackup| {
            end.zip(backup.id.as_ref()).is_none_or(|(end, id)| {
                is_newest
                    && (backup.term().unwrap_or(end.term.0), id.index) > (end.term.0, end.index.0)
            })
        };
        let why = match (backup.filter(|(_, backup)| is_ahead(backup)), continuous) {
            (Some((all, backup)), _) if is_newest => return Ok(Choice::Periodic(all, backup)),
            (Some(_), _) => "a single backup holds only one moment. Leave out -to-time and -to-index, and name one of these".to_owned(),
            (None, Some(cluster)) if end.is_some() => return Ok(Choice::Continuous(cluster, None)),
            (None, Some(cluster)) => format!("there is no complete backup of cluster {cluster}. Name another one"),
            (None, None) => "there is no such backup among these".to_owned(),
        };
        Err(Failed(format!("{why}:\n{}", self.table())))
    }

    /// A periodic backup without metadata, such as a copied one, has no position in the log. If it
    /// was made after the last backup of `cluster`, the operator must choose.
    fn refuse_unordered(&self, cluster: ClusterId) -> Result<(), BackupError> {
        let last = self.periodic.as_ref().and_then(|periodic| periodic.listing.backups.last());
        let own = self.timelines.iter().find(|it| it.cluster == cluster.to_string());
        match last.filter(|last| last.id.is_none()).zip(own) {
            Some((last, own)) if last.made_us() > own.began_us.max(own.ended_us) => {
                Err(Undecided(format!(
                    "{AMBIGUOUS}. Choose one with ferrolite restore:\n  -cluster {cluster}\n  -backup {}\n{}",
                    last.entry.name,
                    self.table()
                )))
            }
            _ => Ok(()),
        }
    }

    /// The newest of the clusters that had begun at this moment.
    fn cluster_at(&self, moment: Moment) -> Result<ClusterId, BackupError> {
        let mut begun = self.timelines.clone();
        let choices = match moment {
            Moment::Newest => lineage::heads(&begun),
            Moment::Time(time_us) => {
                begun.retain(|it| it.began_us <= time_us);
                lineage::heads(&begun)
            }
            // Each cluster has its own indexes.
            Moment::Index(_) => begun.iter().collect(),
        };
        let cluster = match choices[..] {
            [] => self.catalog.cluster_at(moment),
            [only] => parse_cluster(&only.cluster),
            _ => {
                let why = match moment {
                    Moment::Index(_) => "an index belongs to one cluster",
                    _ => AMBIGUOUS,
                };
                let flags: String =
                    choices.iter().map(|it| format!("  -cluster {}\n", it.cluster)).collect();
                let table = self.table();
                return Err(Failed(format!(
                    "{why}, and there are backups of several clusters: name one of them with -cluster\n{flags}{table}"
                )));
            }
        };
        cluster.ok_or_else(|| self.too_early())
    }

    fn too_early(&self) -> BackupError {
        let ranges = self.catalog.clusters.values().flat_map(Backups::ranges);
        let earliest = ranges.map(|range| range.from.time_us).min().map(time::utc_us);
        let offer = earliest.map(|time| format!(". The earliest is -to-time {time}"));
        Failed(format!("there are no backups of that time{}", offer.unwrap_or_default()))
    }

    pub fn table(&self) -> String {
        let continuous = Some(table::of_parts(&self.parts(), None)).filter(|it| !it.is_empty());
        let periodic = self.periodic.as_ref().map(|periodic| periodic.table(None));
        continuous.into_iter().chain(periodic).collect::<Vec<_>>().join("\n")
    }

    /// Why there may be newer data than a plain restore gives.
    pub fn warning(&self) -> Option<String> {
        self.periodic.as_ref()?.warning()
    }
}

fn no_bases(location: &Location) -> BackupError {
    Failed(format!(
        "{location}: every description of a base backup is missing, which should be in {BASES}. \
         Without one, nothing can be restored."
    ))
}

/// `other`: what the location holds instead. `loss`: why there should be a backup. `unasked`: why
/// periodic backups cannot be listed.
fn no_backups(
    location: &Location,
    other: Option<String>,
    loss: Option<String>,
    unasked: Option<Error>,
) -> BackupError {
    let is_empty =
        other.is_none() && loss.is_none() && unasked.as_ref().is_none_or(Error::is_denial);
    let mut text = other.unwrap_or_else(|| format!("there are no backups at {location}"));
    text.extend(unasked.iter().map(|error| format!(" (periodic backups cannot be read: {error})")));
    text.extend(loss.map(|loss| format!(". {loss}")));
    match is_empty {
        true => BackupError::NoBackup { text, lists_periodic: unasked.is_none() },
        false => Failed(text),
    }
}
