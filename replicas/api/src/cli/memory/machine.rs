//! The memory that Linux lets this process use. See proc(5), sysinfo(2) and cgroups(7).

use std::path::{Path, PathBuf};

/// The limits of cgroups v2, and that of v1. Without a limit, they hold `max` or a huge number.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The machine's memory in bytes, even if systemd's `ProcSubset=pid` hides /proc/meminfo.
#[cfg(target_os = "linux")]
fn installed() -> Option<u64> {
    let system = rustix::system::sysinfo();
    Some((system.totalram as u64).saturating_mul(system.mem_unit.into()))
}

#[cfg(not(target_os = "linux"))]
fn installed() -> Option<u64> {
    None
}

/// The least of the machine's memory and the limits of this cgroup and its ancestors, in bytes. `None` on other systems.
pub(super) fn limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let (groups, mounts) = (text("/proc/self/cgroup"), text("/proc/self/mountinfo"));
    // LXC shows the limit of a container only in this file.
    let mut limits = Vec::from_iter(number(&text("/proc/meminfo"), "MemTotal:").map(|kibibytes| kibibytes << 10));
    limits.extend(installed());
    for folder in mounts.lines().filter_map(|mount| folders(mount, &groups)).flatten() {
        limits.extend(LIMIT_FILES.iter().filter_map(|name| number(&read(&folder.join(name))?, "")));
        // In v1, this includes the ancestors that a container cannot see.
        limits.extend(read(&folder.join("memory.stat")).and_then(|stat| number(&stat, "hierarchical_memory_limit")));
    }
    limits.into_iter().min()
}

/// The folders of this process's cgroup and its ancestors. `None` if the mount is no hierarchy that limits memory.
fn folders(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let has = |list: &str, name: &str| list.split(',').any(|listed| listed == name);
    let (place, system) = mount.split_once(" - ")?;
    let controller = match system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => "",
        ["cgroup", _, options] if has(options, "memory") => "memory",
        _ => return None,
    };
    let mut groups = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = groups.find(|(controllers, _)| has(controllers, controller))?;
    let mut place = place.split(' ').skip(3);
    let (root, point) = (place.next()?, Path::new(place.next()?));
    Some(Path::new(group).strip_prefix(root).ok()?.ancestors().map(|below| point.join(below)).collect())
}

fn number(text: &str, label: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "40 36 0:36 /docker/a /cg rw - cgroup cgroup rw,memory";
    const V2: &str = "1 0 8:1 / / rw - ext4 /dev/sda rw\n35 24 0:30 / /cg rw shared:9 - cgroup2 cgroup2 rw";

    #[track_caller]
    fn check(mounts: &str, groups: &str, files: &[(&str, &str)], expected: u64) {
        let machine =
            [("/proc/meminfo", "MemTotal:   8 kB\n"), ("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", groups)];
        let find = |path: &Path| machine.iter().chain(files).find(|(name, _)| Path::new(name) == path);
        assert_eq!(limit(|path| find(path).map(|(_, text)| (*text).to_owned())), Some(expected));
    }

    #[test]
    fn the_lowest_limit_counts() {
        check(V2, "0::/", &[("/cg/memory.max", "max\n")], 8_192);
        check(V2, "0::/", &[("/cg/memory.max", "500\n")], 500);
        check(V2, "0::/a/b", &[("/cg/a/b/memory.max", "700\n"), ("/cg/a/memory.max", "600\n")], 600);
        check(V2, "0::/a", &[("/cg/a/memory.high", "400\n"), ("/cg/other/memory.max", "1\n")], 400);
        check(V1, "5:cpu:/\n4:memory:/docker/a/b", &[("/cg/b/memory.limit_in_bytes", "300\n")], 300);
        check(V1, "4:memory:/docker/a", &[("/cg/memory.limit_in_bytes", "9223372036854771712\n")], 8_192);
        check(V1, "4:memory:/docker/a", &[("/cg/memory.stat", "rss 1\nhierarchical_memory_limit 200\n")], 200);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_memory_of_the_machine_is_known_without_its_files() {
        let shown = number(&std::fs::read_to_string("/proc/meminfo").unwrap(), "MemTotal:").unwrap() << 10;
        let bytes = limit(|_| None).unwrap();
        assert!((shown..1 << 50).contains(&bytes), "{bytes} instead of {shown}");
    }
}
