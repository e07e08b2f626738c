//! How much memory the process may use: the limit of its cgroup, or what the machine has.

use std::fs;
use std::path::Path;

/// What limits the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Cgroup,
    Machine,
}

/// The lowest limit in bytes. `None`: the system reports none.
pub(crate) fn memory() -> Option<(u64, Bound)> {
    lowest(&|path| fs::read_to_string(path).ok())
}

type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

fn lowest(read: Read<'_>) -> Option<(u64, Bound)> {
    let text = |path: &str| read(Path::new(path)).unwrap_or_default();
    let machine = field(&text("/proc/meminfo"), "MemTotal:").map(|kib| (kib << 10, Bound::Machine));
    let groups = text("/proc/self/cgroup");
    let mounts = text("/proc/self/mountinfo");
    let limits = mounts.lines().filter_map(|mount| limit_in(mount, &groups, read));
    // Version 1 writes "no limit" as a number near the largest.
    let limits = limits.filter(|bytes| *bytes < 1 << 60).map(|bytes| (bytes, Bound::Cgroup));
    machine.into_iter().chain(limits).min_by_key(|(bytes, _)| *bytes)
}

/// The lowest limit of the process's group and its ancestors, if this line of `mountinfo` is a
/// hierarchy that limits memory.
fn limit_in(mount: &str, groups: &str, read: Read<'_>) -> Option<u64> {
    let (paths, system) = mount.split_once(" - ")?;
    let mut paths = paths.split(' ').skip(3);
    let root = paths.next()?;
    let mount_point = Path::new(paths.next()?);
    let (controller, files): (_, &[&str]) = match system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"]),
        ["cgroup", _, options] if lists(options, "memory") => {
            ("memory", &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        lists(controllers, controller).then_some(Path::new(path))
    })?;
    // A container sees only its own part of the hierarchy.
    let own = mount_point.join(group.strip_prefix(root).unwrap_or(Path::new("")));
    let visible = own.ancestors().take_while(|dir| dir.starts_with(mount_point));
    let paths = visible.flat_map(|dir| files.iter().map(move |file| dir.join(file)));
    let limits = paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok());
    let of_hidden_ancestors =
        read(&own.join("memory.stat")).and_then(|text| field(&text, "hierarchical_memory_limit"));
    limits.chain(of_hidden_ancestors).min()
}

fn lists(list: &str, name: &str) -> bool {
    list.split(',').any(|item| item == name)
}

/// The number after `name` in a line that begins with it.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: (&str, &str) = ("/proc/meminfo", "MemTotal:    1000 kB\nMemFree: 5 kB\n");
    const V2: (&str, &str) =
        ("/proc/self/mountinfo", "9 1 0:9 / /cg rw shared:4 - cgroup2 none rw");

    fn of(files: &[(&str, &str)]) -> Option<(u64, Bound)> {
        lowest(&|path| files.iter().find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned()))
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let group = ("/proc/self/cgroup", "0::/a/b\n");
        let own = ("/cg/a/b/memory.max", "max\n");
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[MACHINE, V2, group, own]), Some((1_024_000, Bound::Machine)));
        for (file, text, expected) in [
            ("/cg/a/memory.max", "5000\n", (5000, Bound::Cgroup)),
            ("/cg/a/b/memory.high", "4000\n", (4000, Bound::Cgroup)),
            ("/cg/a/memory.max", "9000000\n", (1_024_000, Bound::Machine)),
            ("/cg/other/memory.max", "5000\n", (1_024_000, Bound::Machine)),
        ] {
            assert_eq!(of(&[MACHINE, V2, group, own, (file, text)]), Some(expected), "{file}");
        }
    }

    #[test]
    fn version_1_is_read_also_in_a_container() {
        let group = ("/proc/self/cgroup", "5:cpu:/x\n4:memory:/docker/c\n0::/\n");
        let host = ("/proc/self/mountinfo", "9 1 0:9 / /cg rw - cgroup cgroup rw,memory");
        let inside = ("/proc/self/mountinfo", "9 1 0:9 /docker/c /cg ro - cgroup cgroup rw,memory");
        for (mount, file, text, expected) in [
            (host, "/cg/docker/memory.limit_in_bytes", "5000\n", Some(5000)),
            (host, "/cg/docker/c/memory.limit_in_bytes", "9223372036854771712\n", None),
            (inside, "/cg/memory.limit_in_bytes", "6000\n", Some(6000)),
            (inside, "/cg/memory.stat", "rss 1\nhierarchical_memory_limit 7000\n", Some(7000)),
        ] {
            let expected = expected.map(|bytes| (bytes, Bound::Cgroup));
            assert_eq!(of(&[group, mount, (file, text)]), expected, "{file}");
        }
    }
}
