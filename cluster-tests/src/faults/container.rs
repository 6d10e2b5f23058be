//! The limits of a container for one node: a memory cgroup, and a volume with its own file system.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{major, minor};

use super::disk::run;
use crate::fresh;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Waits for the end of its input, then removes the cgroups and the mount. As a separate process, it also cleans up after
/// an abort or SIGKILL. Arguments: the mount point, then the cgroups.
const REAPER: &str = r#"read -r _
for cgroup; do
    for _ in $(seq 300); do
        [ -d "$cgroup" ] && ! rmdir "$cgroup" || break
        xargs -r kill -KILL <"$cgroup/cgroup.procs"
        sleep 0.1
    done
done
umount -l "$0"
rm -f "$0.image""#;

/// Formats and mounts an image. Arguments: the mount point and the size. Direct I/O keeps the image out of the page
/// cache, where it would be charged to the cgroup a second time. The kernel detaches the device, and frees the unlinked
/// image, when it is unmounted. With barriers, each sync would also commit the host's journal, which all nodes share.
const MOUNT: &str = r#"set -e
mkdir -p "$0"
fallocate -l "$1" "$0.image"
mkfs.ext4 -q -m 0 -E nodiscard,lazy_itable_init=1,lazy_journal_init=1 "$0.image"
device=$(losetup --find --show --direct-io=on "$0.image")
trap 'losetup --detach "$device"; rm "$0.image"' EXIT
mount -o noinit_itable,nobarrier "$device" "$0"
rmdir "$0/lost+found""#;

#[derive(Clone, Copy, Debug)]
pub struct ContainerLimits {
    pub memory_bytes: u64,
    pub volume_bytes: u64,
}

/// Dropping it kills its processes, and removes its cgroups and its volume. The volume is a loop device, because the
/// pages of a tmpfs would count against the memory limit.
#[derive(Debug)]
pub struct Container {
    /// With cgroup v2, both controllers are in one directory.
    memory: PathBuf,
    io: PathBuf,
    volume: PathBuf,
    reaper: Child,
}

/// The directory of this process's cgroup in a v1 hierarchy.
fn own_v1_cgroup(controller: &str) -> Option<PathBuf> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = cgroups.lines().find_map(|line| Some(line.split_once(&format!(":{controller}:/"))?.1))?;
    Some(Path::new(CGROUP_ROOT).join(controller).join(path))
}

fn write(cgroup: &Path, file: &str, value: &str) -> Result<(), String> {
    let path = cgroup.join(file);
    fs::write(&path, value).map_err(|error| format!("cannot write {value} to {}: {error}", path.display()))
}

impl Container {
    /// Creates the cgroups, and mounts the volume at `volume`.
    ///
    /// # Errors
    /// When this machine does not allow it, for example without root.
    pub fn create(volume: &Path, limits: ContainerLimits) -> Result<Self, String> {
        if !super::is_root() {
            return Err("cgroups and loop devices need root".into());
        }
        // Nested, so that the limits of this process still apply. In v2, a cgroup with processes cannot have children
        // with controllers, so the parent is the root.
        let name = fresh("rookery");
        let [memory, io] = ["memory", "blkio"]
            .map(|controller| own_v1_cgroup(controller).unwrap_or_else(|| CGROUP_ROOT.into()).join(&name));
        let mut reaper = Command::new("sh");
        reaper.args(["-c", REAPER]).args([volume, &memory, &io]).stdin(Stdio::piped()).stderr(Stdio::null());
        // Its own process group spares it from Ctrl-C.
        let reaper = reaper.process_group(0).spawn().map_err(|error| format!("sh: {error}"))?;
        let container = Container { memory, io, volume: volume.into(), reaper };

        for cgroup in container.cgroups() {
            fs::create_dir_all(&cgroup).map_err(|error| format!("{}: {error}", cgroup.display()))?;
        }
        let (limit, swap) = if container.is_v2() {
            ("memory.max", "memory.swap.max")
        } else {
            ("memory.limit_in_bytes", "memory.swappiness")
        };
        write(&container.memory, limit, &limits.memory_bytes.to_string())?;
        if container.memory.join(swap).exists() {
            write(&container.memory, swap, "0")?;
        }
        run("sh", &["-c", MOUNT, &volume.to_string_lossy(), &limits.volume_bytes.to_string()])?;
        Ok(container)
    }

    fn is_v2(&self) -> bool {
        self.memory == self.io
    }

    /// The cgroups that a process must join.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        vec![self.memory.clone(), self.io.clone()]
    }

    /// How many processes the OOM killer has killed.
    pub fn oom_kills(&self) -> u64 {
        let file = if self.is_v2() { "memory.events" } else { "memory.oom_control" };
        let events = fs::read_to_string(self.memory.join(file)).unwrap_or_default();
        events.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap_or(0)
    }

    /// Limits the write operations per second on the volume. `None` lifts the limit.
    ///
    /// # Errors
    /// When the kernel has no I/O throttling.
    pub fn throttle_writes(&self, iops: Option<u32>) -> Result<(), String> {
        let metadata = fs::metadata(&self.volume);
        let device = metadata.map_err(|error| format!("{}: {error}", self.volume.display()))?.dev();
        let device = format!("{}:{}", major(device), minor(device));
        if self.is_v2() {
            let iops = iops.map_or("max".into(), |iops| iops.to_string());
            write(&self.io, "io.max", &format!("{device} wiops={iops}"))
        } else {
            write(&self.io, "blkio.throttle.write_iops_device", &format!("{device} {}", iops.unwrap_or(0)))
        }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // `wait` closes the reaper's input first.
        let _ = self.reaper.wait();
    }
}
