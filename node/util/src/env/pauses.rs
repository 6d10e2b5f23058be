//! Detects that this virtual machine was paused while its clock stood still.
//!
//! Under KVM `kvm-clock` stands still during a pause, and every clock does during a restore or a live
//! migration: the machine continues at the moment at which it was stopped. The processor's time-stamp counter
//! keeps running during a pause on the same host. After a restore or a migration the hypervisor changes a
//! marker in its VMClock device, if it has one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use tracing::info;

const CLOCK_SOURCE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
const VMCLOCK: &str = "/dev/vmclock0";
/// The first bytes of the device; see the kernel's `struct vmclock_abi`.
const VMCLOCK_MAGIC: &[u8; 4] = b"VCLK";
const DISRUPTION_MARKER_AT: u64 = 16;

/// What reveals a pause. Each is `None` if it cannot be read, or if it shows no more than the clock does.
#[derive(Default)]
pub struct PauseWitnesses {
    /// Counts at a constant rate.
    pub counter: Option<Box<dyn Fn() -> u64 + Send + Sync>>,
    /// Changes with each restore or migration.
    pub marker: Option<Box<dyn Fn() -> Option<u64> + Send + Sync>>,
}

impl PauseWitnesses {
    /// The witnesses of this machine. Reads kernel files.
    pub fn of_this_machine() -> Self {
        if cfg!(feature = "simulation") {
            return Self::default();
        }
        let marker = match disruption_marker() {
            Ok(marker) => Some(marker),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                info!(%error, "cannot read {VMCLOCK}: live migration of this machine will not be detected immediately");
                None
            }
        };
        let witnesses = Self { counter: counter(), marker };
        if witnesses.counter.is_some() || witnesses.marker.is_some() {
            let (tsc, vmclock) = (witnesses.counter.is_some(), witnesses.marker.is_some());
            info!(tsc, vmclock, "detecting pauses of this virtual machine");
        }
        witnesses
    }
}

/// The time-stamp counter, if the clock is `kvm-clock`, which stops during a pause.
fn counter() -> Option<Box<dyn Fn() -> u64 + Send + Sync>> {
    let source = fs::read_to_string(CLOCK_SOURCE).ok()?;
    if source.trim() != "kvm-clock" {
        return None;
    }
    #[cfg(target_arch = "x86_64")]
    return Some(Box::new(tick_counter::x86_64_tick_counter));
    #[cfg(not(target_arch = "x86_64"))]
    None
}

fn disruption_marker() -> io::Result<Box<dyn Fn() -> Option<u64> + Send + Sync>> {
    let device = File::open(VMCLOCK)?;
    let mut magic = [0; 4];
    device.read_exact_at(&mut magic, 0)?;
    if &magic != VMCLOCK_MAGIC {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not a VMClock device"));
    }
    Ok(Box::new(move || {
        let mut marker = [0; 8];
        device.read_exact_at(&mut marker, DISRUPTION_MARKER_AT).ok()?;
        Some(u64::from_le_bytes(marker))
    }))
}
