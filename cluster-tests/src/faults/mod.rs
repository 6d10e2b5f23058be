//! Faults of machines and networks for clusters of real processes: links between peer ports that can be cut and slowed
//! down, network namespaces with real packet loss, full and slow disks, wrong clocks, and the memory and disk limits of a
//! container.

mod caller;
mod cellular;
mod container;
mod delay;
mod disk;
mod hung_disk;
mod links;
mod netns;
mod slow_disk;
mod wall_clock;

pub use caller::Callers;
pub use cellular::{CellularLink, HEADER_BYTES};
pub use container::{Container, ContainerLimits};
pub use delay::DelayProxy;
pub use disk::SmallDisk;
pub use hung_disk::HungDisk;
pub use links::{LinkState, Links};
pub use netns::Namespaces;
pub use slow_disk::SlowDisk;
pub use test_servers::{HostFeature, is_root};
pub use wall_clock::WallClock;
