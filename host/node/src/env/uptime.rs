//! A clock for durations that another node relies on. It never jumps, and it also runs while the machine is suspended.
//! The clock of tokio and openraft stands still then.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The clock, which a simulation replaces.
pub trait Uptime: Send + Sync + 'static {
    /// Time since a fixed moment. It also passes while the machine is suspended.
    fn now(&self) -> Duration;
}

/// The clock of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemUptime;

impl Uptime for SystemUptime {
    fn now(&self) -> Duration {
        #[cfg(target_os = "linux")]
        let clock = ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        let clock = ClockId::Monotonic;
        let now = clock_gettime(clock);
        let part = |part: i64| u64::try_from(part).expect("the clock counts from the start of the machine");
        Duration::from_secs(part(now.tv_sec)) + Duration::from_nanos(part(now.tv_nsec))
    }
}
