//! Clocks and disks of simulated machines. There is one true time; each machine's clock deviates from it as the
//! simulation chooses.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

/// What a clock shows when the simulation begins: the machine has been up for a day.
const ORIGIN_MS: u64 = 86_400_000;
/// A simulated machine boots once.
pub(super) const BOOT_ID: u128 = 1;
/// The rate of an accurate clock.
const RIGHT_PERMILLE: u64 = 1000;
/// The Unix time at which the machines booted, milliseconds.
const BOOTED_AT_MS: u64 = 1_800_000_000_000;
const HUNG_DISK_POLL_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
    static CLOCKS: RefCell<HashMap<Id, Arc<HostClock>>> = RefCell::default();
    static DISKS: RefCell<HashMap<Id, Arc<HostDisk>>> = RefCell::default();
    static BORROWED: RefCell<Option<Arc<HostClock>>> = const { RefCell::new(None) };
}

/// A machine's clocks. The boot clock never goes back; the wall clock follows it at an offset.
pub struct HostClock {
    course: Mutex<Course>,
    skew_ms: AtomicI64,
}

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
        let mut course = self.course.lock();
        *course = Course { since_ms: now_ms, shows_ms: course.at(now_ms), rate_permille: permille };
    }

    /// Advances the clock at once, as a suspension of the machine does.
    pub fn jump(&self, ms: u64) {
        self.course.lock().shows_ms += ms;
    }

    /// Offsets the wall clock alone, as a bad time server does.
    pub fn set_skew(&self, ms: i64) {
        self.skew_ms.store(ms, Ordering::Relaxed);
    }

    fn now_ms(&self) -> u64 {
        self.course.lock().at(NOW_MS.get())
    }
}

impl Default for HostClock {
    fn default() -> Self {
        let course = Course { since_ms: 0, shows_ms: ORIGIN_MS, rate_permille: RIGHT_PERMILLE };
        Self { course: Mutex::new(course), skew_ms: AtomicI64::new(0) }
    }
}

/// Whether a machine's disk completes I/O.
#[derive(Default)]
pub struct HostDisk {
    is_hung: AtomicBool,
}

impl HostDisk {
    pub fn set_hung(&self, is_hung: bool) {
        self.is_hung.store(is_hung, Ordering::Relaxed);
    }

    pub fn is_hung(&self) -> bool {
        self.is_hung.load(Ordering::Relaxed)
    }
}

/// Makes [`disk_ready`] on the current runtime wait for this disk.
///
/// # Panics
/// Outside a runtime.
pub fn use_disk(disk: Arc<HostDisk>) {
    DISKS.with_borrow_mut(|disks| disks.insert(Handle::current().id(), disk));
}

/// Waits while the current runtime's disk hangs.
pub async fn disk_ready() {
    let Ok(runtime) = Handle::try_current() else { return };
    let Some(disk) = DISKS.with_borrow(|disks| disks.get(&runtime.id()).cloned()) else { return };
    while disk.is_hung() {
        tokio::time::sleep(HUNG_DISK_POLL_INTERVAL).await;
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

fn current_clock() -> Option<Arc<HostClock>> {
    BORROWED.with_borrow(Option::clone).or_else(|| {
        let runtime = Handle::try_current().ok()?;
        CLOCKS.with_borrow(|clocks| clocks.get(&runtime.id()).cloned())
    })
}

/// What the current runtime's clock shows, milliseconds.
pub(super) fn boot_ms() -> u64 {
    current_clock().map_or_else(|| ORIGIN_MS + NOW_MS.get(), |clock| clock.now_ms())
}

/// The current runtime's wall clock, in Unix milliseconds.
pub(super) fn wall_ms() -> u64 {
    let Some(clock) = current_clock() else { return true_wall_ms() };
    (BOOTED_AT_MS + clock.now_ms()).saturating_add_signed(clock.skew_ms.load(Ordering::Relaxed))
}

/// What an accurate wall clock shows, in Unix milliseconds.
pub fn true_wall_ms() -> u64 {
    BOOTED_AT_MS + ORIGIN_MS + NOW_MS.get()
}
