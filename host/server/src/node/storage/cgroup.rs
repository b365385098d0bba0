//! The memory limit of this process's control group, under cgroup v1 or v2.

use std::fs;
use std::path::Path;

/// cgroup v1 reports a number near `i64::MAX` when there is no limit.
const UNLIMITED: u64 = 1 << 60;

/// The limit in bytes, if there is one.
pub(super) fn memory_limit() -> Option<u64> {
    let membership = fs::read_to_string("/proc/self/cgroup").ok()?;
    limit_in(Path::new("/sys/fs/cgroup"), &membership)
}

/// Returns the lowest memory limit among the cgroups in `membership` and their ancestors. In a
/// container, a cgroup's own directory may be missing, because that cgroup is mounted as the root.
fn limit_in(mount: &Path, membership: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let file = match controllers {
            "" => "memory.max",
            _ => "memory.limit_in_bytes",
        };
        let read = |group| fs::read_to_string(mount.join(controllers).join(group).join(file)).ok();
        let limits = Path::new(group).ancestors().filter_map(read);
        limits
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    };
    membership
        .lines()
        .filter_map(limit_of)
        .min()
        .filter(|limit| *limit < UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(membership: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = mount.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        limit_in(mount.path(), membership)
    }

    #[test]
    fn cgroup_v2_memory_limit_is_the_lowest_limit_among_the_ancestor_cgroups() {
        let files = [
            ("a/b/c/memory.max", "max"),
            ("a/b/memory.max", "9"),
            ("a/memory.max", "7"),
        ];
        assert_eq!(limit("0::/a/b/c\n", &files), Some(7));
        assert_eq!(limit("0::/\n", &[("memory.max", "5")]), Some(5));
        assert_eq!(limit("0::/\n", &[("memory.max", "max")]), None);
    }

    #[test]
    fn cgroup_v1_memory_limit_is_found_inside_a_container() {
        let membership = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let file = "memory/memory.limit_in_bytes";
        assert_eq!(limit(membership, &[(file, "4096")]), Some(4096));
        assert_eq!(limit(membership, &[(file, "9223372036854771712")]), None);
    }
}
