//! Released names in `ferrolite::http`.

pub(crate) mod engine_config {
    use crate::engine::config;

    pub const DISK_LOOK_BYTES: u64 = config::DISK_CHECK_BYTES;
    pub const TURN_READS_MAX: u32 = config::SLICE_READS_MAX;
    pub const TURN_REQUESTS_MAX: u32 = config::SLICE_REQUESTS_MAX;
}
