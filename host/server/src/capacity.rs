//! Checks that operating system limits allow a given number of guest instances.
//!
//! Each instance takes memory mappings and address space. A process that runs out of either one
//! fails at an arbitrary later allocation, so the requirements are checked in advance.

use bytesize::ByteSize;
use vnode_config::Config;

/// Number of memory mappings that one guest instance needs: stack, data image, heap and the unused
/// part of its reservation.
const MAPPINGS_PER_INSTANCE: u64 = 4;
/// Number of memory mappings per executor: the stacks and guard pages of its own thread and of one
/// blocking-pool thread.
const MAPPINGS_PER_EXECUTOR: u64 = 8;
/// Number of memory mappings reserved for the program, its heap and compiled guests.
const MAPPINGS_RESERVED: u64 = 4096;
/// Address space reserved for the program, its heap and compiled guests, in bytes.
const ADDRESS_SPACE_RESERVED: u64 = 2 << 30;
/// The address space that is assumed to be available if the process has no lower limit: half of
/// what a 64-bit process can address.
const ADDRESS_SPACE_MAX: u64 = 1 << 46;

/// An operating system limit that is too low for the requested number of vnodes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Shortage {
    #[error("{vnodes} vnodes need about {needed} memory mappings, but vm.max_map_count is {limit}")]
    Mappings {
        vnodes: u64,
        needed: u64,
        limit: u64,
    },
    #[error(
        "{vnodes} vnodes need about {needed} of address space, but this process may use only \
         {limit}"
    )]
    AddressSpace {
        vnodes: u64,
        needed: ByteSize,
        limit: ByteSize,
    },
}

impl Shortage {
    /// Advice for the operator on how to remove the shortage.
    pub(crate) fn hint(&self) -> String {
        let remedy = match self {
            Self::Mappings { needed, .. } => {
                format!(
                    "run `sysctl -w vm.max_map_count={}`",
                    (2 * needed).next_power_of_two()
                )
            }
            Self::AddressSpace { .. } => "raise `ulimit -v` or lower --memory-per-vnode".into(),
        };
        format!("{remedy}, or use a smaller ring or fewer services")
    }
}

/// The resource limits of a process; `None` means unlimited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    mappings: Option<u64>,
    address_space: Option<u64>,
}

impl Capacity {
    pub(crate) fn of_process() -> Self {
        let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok();
        let address_space = rlimit::Resource::AS.get_soft().ok();
        Self {
            mappings: mappings.and_then(|text| text.trim().parse().ok()),
            address_space: address_space.filter(|limit| *limit < ADDRESS_SPACE_MAX),
        }
    }

    /// Whether the process has an address space limit. If it does, guest instances must not reserve
    /// more memory than they are allowed to use.
    pub(crate) fn limits_address_space(self) -> bool {
        self.address_space.is_some()
    }

    /// Checks that the limits allow `vnodes` guest instances, one per vnode, at the same time.
    pub(crate) fn check(self, config: &Config, vnodes: usize) -> Result<(), Shortage> {
        let vnodes = vnodes as u64;
        let threads = config.executor_count() as u64 * MAPPINGS_PER_EXECUTOR;
        let needed = MAPPINGS_RESERVED + threads + vnodes * MAPPINGS_PER_INSTANCE;
        if let Some(limit) = self.mappings.filter(|limit| *limit < needed) {
            return Err(Shortage::Mappings {
                vnodes,
                needed,
                limit,
            });
        }
        let needed = ByteSize(ADDRESS_SPACE_RESERVED + vnodes * config.memory_per_vnode as u64);
        let limit = ByteSize(self.address_space.unwrap_or(ADDRESS_SPACE_MAX));
        match needed > limit {
            true => Err(Shortage::AddressSpace {
                vnodes,
                needed,
                limit,
            }),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_max_map_count_allows_three_services_on_the_largest_ring() {
        let check = |services: usize, mappings| {
            Capacity {
                mappings: Some(mappings),
                address_space: None,
            }
            .check(&Config::default(), services * 4096)
        };
        assert_eq!(check(3, 65_530), Ok(()));
        let hint = check(4, 65_530).unwrap_err().hint();
        assert!(hint.contains("vm.max_map_count=262144"), "{hint}");
        assert_eq!(check(4, 262_144), Ok(()));
    }
}
