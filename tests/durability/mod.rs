//! What keeps data safe on one node: crashes, failing disks, loads, backups and restores.

mod backups;
mod crash;
mod destinations;
mod file_systems;
mod foreign_keys;
mod load_keys;
mod restore;
mod set_back;
