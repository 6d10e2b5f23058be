//! Clocks of simulated machines. There is one true time; each machine's clock deviates from it as the
//! simulation chooses.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

/// What a clock shows when the simulation begins: the machine has been up for a day.
const ORIGIN_MS: u64 = 86_400_000;
/// A simulated machine boots once.
pub(super) const BOOT_ID: u128 = 1;
/// The rate of an accurate clock.
const RIGHT_PERMILLE: u64 = 1000;

thread_local! {
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
    static CLOCKS: RefCell<HashMap<Id, Arc<HostClock>>> = RefCell::default();
    static BORROWED: RefCell<Option<Arc<HostClock>>> = const { RefCell::new(None) };
}

/// A machine's clock. It never goes back.
pub struct HostClock(Mutex<Course>);

/// What a clock shows from `since_ms` on, which is true time.
#[derive(Clone, Copy)]
struct Course {
    since_ms: u64,
    shows_ms: u64,
    rate_permille: u64,
}

impl Course {
    fn at(self, now_ms: u64) -> u64 {
        self.shows_ms + now_ms.saturating_sub(self.since_ms) * self.rate_permille / 1000
    }
}

impl HostClock {
    /// Sets the clock's rate from now on: 1100 gains a tenth.
    pub fn set_rate(&self, permille: u64) {
        let now_ms = NOW_MS.get();
        let mut course = self.0.lock();
        *course = Course { since_ms: now_ms, shows_ms: course.at(now_ms), rate_permille: permille };
    }

    /// Advances the clock at once, as a suspension of the machine does.
    pub fn jump(&self, ms: u64) {
        self.0.lock().shows_ms += ms;
    }

    fn now_ms(&self) -> u64 {
        self.0.lock().at(NOW_MS.get())
    }
}

impl Default for HostClock {
    fn default() -> Self {
        Self(Mutex::new(Course { since_ms: 0, shows_ms: ORIGIN_MS, rate_permille: RIGHT_PERMILLE }))
    }
}

/// Sets the true time on this thread: milliseconds since the simulation began.
pub fn set_now_ms(ms: u64) {
    NOW_MS.set(ms);
}

/// Makes everything on the current runtime read this clock.
///
/// # Panics
/// Outside a runtime.
pub fn use_clock(clock: Arc<HostClock>) {
    CLOCKS.with_borrow_mut(|clocks| clocks.insert(Handle::current().id(), clock));
}

/// Runs `work` by this clock instead of the runtime's, to ask a machine's software from outside.
pub fn with_clock<T>(clock: &Arc<HostClock>, work: impl FnOnce() -> T) -> T {
    let before = BORROWED.replace(Some(clock.clone()));
    let done = work();
    BORROWED.set(before);
    done
}

/// What the current runtime's clock shows, milliseconds.
pub(super) fn boot_ms() -> u64 {
    if let Some(clock) = BORROWED.with_borrow(Option::clone) {
        return clock.now_ms();
    }
    let here = Handle::try_current().map(|here| here.id()).ok();
    let own = here.and_then(|id| CLOCKS.with_borrow(|all| all.get(&id).cloned()));
    own.map_or_else(|| ORIGIN_MS + NOW_MS.get(), |clock| clock.now_ms())
}

/// Wall time that begins with the simulation.
pub(super) fn wall_ms() -> u64 {
    1_800_000_000_000 + boot_ms()
}
