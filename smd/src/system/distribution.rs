//! What messages say differently on each family of distributions.

use std::fs;
use std::path::Path;

/// A family of distributions. An unknown one counts as Debian's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Debian,
    Ubuntu,
    RedHat,
}

impl Family {
    /// This machine's family.
    pub(crate) fn local() -> Self {
        Self::of(Path::new("/"))
    }

    /// The family of the machine whose root directory is `root`, according to os-release(5).
    pub(crate) fn of(root: &Path) -> Self {
        let read = |file| fs::read_to_string(root.join(file));
        let text = read("etc/os-release").or_else(|_| read("usr/lib/os-release"));
        let text = text.unwrap_or_default();
        text.lines()
            .filter_map(|it| it.strip_prefix("ID=").or(it.strip_prefix("ID_LIKE=")))
            .flat_map(|it| it.split([' ', '"', '\'']))
            .find_map(|id| match id {
                "ubuntu" => Some(Self::Ubuntu),
                "rhel" | "fedora" => Some(Self::RedHat),
                _ => None,
            })
            .unwrap_or(Self::Debian)
    }

    /// The packages that give a kernel its module.
    pub(crate) fn module_packages(self, release: &str) -> String {
        match self {
            Self::RedHat => format!("'kernel-devel-uname-r = {release}' and dsi-dkms"),
            _ => format!("linux-headers-{release} and dsi-dkms, or dsi-module-{release}"),
        }
    }

    /// The certificate of the key with which DKMS signs modules.
    pub(crate) fn dkms_certificate(self) -> &'static str {
        match self {
            Self::Ubuntu => "/var/lib/shim-signed/mok/MOK.der",
            _ => "/var/lib/dkms/mok.pub",
        }
    }

    /// The command that rebuilds the initramfs of every kernel.
    pub(crate) fn rebuild_initramfs(self) -> &'static str {
        match self {
            Self::RedHat => "dracut --force --regenerate-all",
            _ => "update-initramfs -u -k all",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn os_release_names_the_family_or_a_relative() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(Family::of(root.path()), Family::Debian);
        fs::create_dir_all(root.path().join("usr/lib")).unwrap();
        for (text, family) in [
            ("ID=\"rhel\"\nID_LIKE=\"fedora\"\n", Family::RedHat),
            ("ID=rocky\nID_LIKE='rhel centos fedora'\n", Family::RedHat),
            ("ID_LIKE=debian\nID=ubuntu\n", Family::Ubuntu),
            ("ID=debian\nVARIANT_ID=fedora\n", Family::Debian),
        ] {
            fs::write(root.path().join("usr/lib/os-release"), text).unwrap();
            assert_eq!(Family::of(root.path()), family, "{text}");
        }
    }
}
