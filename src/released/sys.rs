//! Released names of `sys`.

pub(crate) mod admission {
    pub use crate::sys::capacity::{Capacity as Room, Reserved as RoomTaken};
    pub use crate::sys::semaphore::{Permit as Turn, Semaphore as Turnstile};

    pub const TURN_WAIT_MAX: std::time::Duration = crate::sys::semaphore::PERMIT_WAIT_MAX;
}
