//! The protocol version and Raft group that every request between nodes carries.

/// Version of the messages. A node refuses any other.
pub const WIRE_VERSION: u32 = 1;
/// The only Raft group today.
pub const GROUP: u32 = 0;

/// A request for a version or group that this node does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error("unsupported wire version {0}; this node supports {WIRE_VERSION}")]
    Version(u32),
    #[error("the message is for unknown Raft group {0}")]
    Group(u32),
}

impl From<Unsupported> for tonic::Status {
    fn from(error: Unsupported) -> Self {
        Self::unimplemented(error.to_string())
    }
}

/// # Errors
/// Another version, or a group that does not exist.
pub fn check(wire: u32, group: u32) -> Result<(), Unsupported> {
    if wire != WIRE_VERSION {
        return Err(Unsupported::Version(wire));
    }
    if group != GROUP {
        return Err(Unsupported::Group(group));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_versions_and_groups_are_refused() {
        assert_eq!(check(2, 0), Err(Unsupported::Version(2)));
        assert_eq!(check(1, 5), Err(Unsupported::Group(5)));
        assert_eq!(check(1, 0), Ok(()));
    }
}
