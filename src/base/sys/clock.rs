//! The clocks of this machine. State machines take the time as a value; their drivers read it
//! here, where the simulator can replace it.

use rustix::time::{ClockId, clock_gettime};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The monotonic clock.
pub fn now() -> Instant {
    #[cfg(any(test, feature = "testing"))]
    if let Some(now) = simulated::now() {
        return now;
    }
    Instant::now()
}

/// The CPU time that this thread has used. It costs a system call.
pub fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Like [`now`], but it goes on while the machine is suspended. It measures the age of data. Never
/// use it for a deadline: waits run on the monotonic clock, which falls behind this one.
pub fn boot_now() -> Instant {
    static ORIGIN: LazyLock<(Duration, Instant)> = LazyLock::new(|| (uptime(), Instant::now()));
    #[cfg(any(test, feature = "testing"))]
    if let Some(time) = simulated::get() {
        return time.now + simulated::SUSPENDED.get();
    }
    let (uptime_then, then) = *ORIGIN;
    then + uptime().saturating_sub(uptime_then)
}

fn uptime() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;
    // SAFETY: all zeros are a valid timespec, and the call writes only to that.
    let (result, time) = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        (libc::clock_gettime(CLOCK, &raw mut time), time)
    };
    assert_eq!(result, 0, "every supported kernel has this clock");
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The simulator runs this thread, and allows no other.
pub fn is_simulated() -> bool {
    #[cfg(any(test, feature = "testing"))]
    return simulated::get().is_some();
    #[cfg(not(any(test, feature = "testing")))]
    false
}

/// The wall clock, in microseconds since the Unix epoch.
pub fn wall_us() -> i64 {
    #[cfg(any(test, feature = "testing"))]
    if let Some(time) = simulated::get() {
        return time.wall_us;
    }
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_micros() as i64)
}

/// The time that the simulator shows to its own thread.
#[cfg(any(test, feature = "testing"))]
pub mod simulated {
    use std::cell::Cell;
    use std::time::{Duration, Instant};

    #[derive(Clone, Copy)]
    pub struct Time {
        pub now: Instant,
        pub wall_us: i64,
        /// Each reading of the monotonic clock advances it so far, as if the work took time.
        pub step: Duration,
    }

    thread_local! {
        static TIME: Cell<Option<Time>> = const { Cell::new(None) };
        /// How long the simulated machine has been suspended in all.
        pub static SUSPENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    pub fn set(time: Option<Time>) {
        TIME.set(time);
    }

    pub fn get() -> Option<Time> {
        TIME.get()
    }

    pub(super) fn now() -> Option<Instant> {
        let time = get()?;
        set(Some(Time { now: time.now + time.step, ..time }));
        Some(time.now)
    }
}
