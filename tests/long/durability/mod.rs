//! Failing disks, large loads, and the files of all releases.

mod destinations;
mod disk_faults;
mod frozen;
mod loads;
mod old_sqlite;
mod released_clusters;
mod releases;
mod restore_space;
