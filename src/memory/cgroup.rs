//! The memory limits of a container, which all of its processes share.

use std::fs;
use std::path::{Path, PathBuf};

use super::field;

/// Version 1 reports the absence of a limit as a number above this.
const UNLIMITED: u64 = 1 << 60;

/// Where one version of cgroups is mounted, and how it names its figures.
struct Version {
    root: &'static str,
    limit: &'static str,
    usage: &'static str,
    /// The fields of `memory.stat` for the page cache, which the kernel gives up when memory is needed.
    cache: [&'static str; 2],
}

static VERSIONS: [Version; 2] = [
    Version {
        root: "/sys/fs/cgroup",
        limit: "memory.max",
        usage: "memory.current",
        cache: ["\nactive_file ", "\ninactive_file "],
    },
    Version {
        root: "/sys/fs/cgroup/memory",
        limit: "memory.limit_in_bytes",
        usage: "memory.usage_in_bytes",
        cache: ["\ntotal_active_file ", "\ntotal_inactive_file "],
    },
];

/// A cgroup that has a limit.
struct Group {
    directory: PathBuf,
    version: &'static Version,
    limit: u64,
}

/// Returns the least room in the cgroup of this process and its ancestors, if one has a limit. The
/// limits are read each time, because a container can be resized.
pub(super) fn free_bytes() -> Option<u64> {
    limited_groups().iter().map(Group::free_bytes).min()
}

fn limited_groups() -> Vec<Group> {
    let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let paths = memberships
        .lines()
        .filter_map(|line| line.split_once("::/").or(line.split_once(":memory:/")));
    let paths = paths.flat_map(|(_, path)| Path::new(path).ancestors());

    let groups =
        paths.flat_map(|path| VERSIONS.iter().filter_map(|version| Group::find(path, version)));
    groups.collect()
}

impl Group {
    fn find(path: &Path, version: &'static Version) -> Option<Self> {
        let directory = Path::new(version.root).join(path);
        let limit = field(&fs::read_to_string(directory.join(version.limit)).ok()?, "")?;
        (limit < UNLIMITED).then_some(Self { directory, version, limit })
    }

    fn free_bytes(&self) -> u64 {
        let read = |file| fs::read_to_string(self.directory.join(file)).unwrap_or_default();
        let usage = field(&read(self.version.usage), "").unwrap_or(0);

        let statistics = read("memory.stat");
        let cache: u64 =
            self.version.cache.iter().filter_map(|label| field(&statistics, label)).sum();
        self.limit.saturating_sub(usage.saturating_sub(cache))
    }
}
