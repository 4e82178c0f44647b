//! How systemd's units map to cgroups.

/// The unit that a cgroup belongs to: its first component that is not a slice. Empty if there is none.
pub fn unit_of(cgroup: &str) -> &str {
    let mut components = cgroup.split('/');
    let unit = components.find(|it| !it.is_empty() && !it.ends_with(".slice"));
    // systemd prefixes names that could clash with the kernel's files.
    let unit = unit.map(|unit| unit.strip_prefix('_').unwrap_or(unit));
    unit.filter(|unit| unit.contains('.')).unwrap_or("")
}

/// Whether a slice is the same as another one or lies within it: `a-b.slice` lies within `a.slice`.
pub fn is_within(slice: &str, outer: &str) -> bool {
    let rest = slice.strip_prefix(outer.trim_end_matches(".slice"));
    rest.is_some_and(|rest| rest == ".slice" || rest.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_is_the_first_component_below_the_slices() {
        for (cgroup, unit) in [
            ("/system.slice/system-a.slice/a@1.service/x", "a@1.service"),
            ("/system.slice/_cpu.service", "cpu.service"),
            ("/system.slice", ""),
            ("/docker/0123", ""),
            ("/", ""),
        ] {
            assert_eq!(unit_of(cgroup), unit);
        }
    }
}
