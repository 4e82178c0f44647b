//! systemd's units: their names and their files.

pub(crate) mod files;

/// Services whose restart ends login sessions, without their instance and suffix. Debian's `ssh.service` keeps them.
const SESSION_HOLDERS: &str = "autovt cockpit dbus dbus-broker debug-shell display-manager dropbear emergency gdm gdm3 lightdm \
    rescue sddm systemd-logind user xrdp xrdp-sesman";

/// Whether a slice is the same as another one or lies within it: `a-b.slice` lies within `a.slice`.
pub(crate) fn is_within(slice: &str, outer: &str) -> bool {
    let rest = slice.strip_prefix(outer.trim_end_matches(".slice"));
    rest.is_some_and(|rest| rest == ".slice" || rest.starts_with('-'))
}

/// The template of an instance: `getty@.service` of `getty@tty1.service`.
pub(crate) fn template_of(unit: &str) -> Option<String> {
    let (prefix, kind) = (unit.split_once('@')?.0, unit.rsplit_once('.')?.1);
    Some(format!("{prefix}@.{kind}"))
}

/// The name of a unit without its instance and suffix.
pub(crate) fn stem(unit: &str) -> &str {
    let parts = unit.split_once('@').or_else(|| unit.rsplit_once('.'));
    parts.map_or(unit, |(stem, _)| stem)
}

/// Whether restarting a service would end login sessions.
pub(crate) fn holds_sessions(unit: &str) -> bool {
    let stem = stem(unit);
    // With Accept=yes, each instance of sshd is one session.
    let is_connection = stem.starts_with("ssh") && unit.contains('@');
    is_connection || stem.ends_with("getty") || SESSION_HOLDERS.split(' ').any(|it| it == stem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_depend_on_gettys_and_user_managers_but_not_on_the_listening_sshd() {
        for unit in [
            "serial-getty@ttyS0.service",
            "user@0.service",
            "sshd@1-a.service",
        ] {
            assert!(holds_sessions(unit), "{unit}");
        }
        for unit in ["ssh.service", "user-api.service", "nginx.service"] {
            assert!(!holds_sessions(unit), "{unit}");
        }
    }
}
