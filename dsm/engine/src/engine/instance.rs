// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Whose a process is, beside its zone: the unit of systemd that it belongs to, its cgroup and its user. Transitions can be
//! limited by them, so that two services which execute one program get two zones.
//!
//! A condition is a name and a user. The name of a cgroup is its path, and stands for all below it; that of a unit is its
//! own, and that of all instances of a template has a star for the instance. Names are compared whole, piece by piece of
//! the path: never as beginnings of each other.

/// Most bytes of a name.
pub const MAX_NAME: usize = 512;
/// Bytes of a process' cgroup path that are looked at, more than the longest name that a policy can have.
pub const MAX_PATH: usize = 1024;
/// Levels of it that are looked at.
pub const MAX_LEVELS: usize = 32;
/// In a condition: any user. In a question: none that is known.
pub const ANY_USER: u32 = u32::MAX;

/// Whose a process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instance<'a> {
    /// The path of its cgroup in the unified hierarchy, from the root of all: `/system.slice/shop.service`.
    pub cgroup: &'a [u8],
    /// Its real uid, as the first user name space numbers it.
    pub user: u32,
}

impl Instance<'_> {
    /// In no unit, and of no user that is known.
    pub const NOBODYS: Self = Self {
        cgroup: b"/",
        user: ANY_USER,
    };

    /// Calls `f` with all names that conditions can have it by, the most telling one last: none at all, then for each
    /// cgroup from the outermost on its unit's template, its unit, and its path. At most 67.
    pub fn each_name(&self, mut f: impl FnMut(Name<'_>)) {
        f(Name::whole(b""));
        let mut end = 0_usize;
        let mut within_unit = false;
        for _ in 0..MAX_LEVELS {
            let Some([b'/', rest @ ..]) = self.cgroup.get(end..) else {
                return;
            };
            let len = rest.iter().position(|byte| *byte == b'/');
            let Some(level) = rest.get(..len.unwrap_or(rest.len())) else {
                return;
            };
            if level.is_empty() {
                return;
            }
            end = end.wrapping_add(1).wrapping_add(level.len());
            // Slices hold units. What a unit makes of the cgroups below its own is its own matter.
            if !within_unit && !level.ends_with(b".slice") {
                within_unit = true;
                // systemd puts this before names that are the kernel's, or begin with it.
                let unit = level.strip_prefix(b"_").unwrap_or(level);
                if let Some(template) = Name::template(unit) {
                    f(template);
                }
                f(Name::whole(unit));
            }
            if let Some(path) = self.cgroup.get(..end) {
                f(Name::whole(path));
            }
        }
    }
}

/// A name, in up to three pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a>([&'a [u8]; 3]);

impl<'a> Name<'a> {
    /// A name of one piece.
    pub const fn whole(name: &'a [u8]) -> Self {
        Self([name, b"", b""])
    }

    /// The name that these pieces spell.
    pub(super) const fn of(pieces: [&'a [u8]; 3]) -> Self {
        Self(pieces)
    }

    /// What stands for all instances of a unit's template: `shop@*.service` for `shop@north.service`.
    fn template(unit: &'a [u8]) -> Option<Self> {
        let at = unit.iter().position(|byte| *byte == b'@')?;
        let dot = unit.iter().rposition(|byte| *byte == b'.')?;
        let begin = at.wrapping_add(1);
        if dot <= begin {
            return None;
        }
        Some(Self([unit.get(..begin)?, b"*", unit.get(dot..)?]))
    }

    /// FNV-1a of its bytes, by which it is found. It proves nothing: who finds a name compares it.
    pub fn hash(&self) -> u64 {
        let mut hash = 0xCBF2_9CE4_8422_2325_u64;
        for byte in self.0.iter().flat_map(|piece| piece.iter()) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3);
        }
        hash
    }

    /// Whether it is the name that these bytes are.
    pub fn is(&self, name: &[u8]) -> bool {
        let mut rest = Some(name);
        for piece in self.0 {
            rest = rest.and_then(|rest| rest.strip_prefix(piece));
        }
        rest.is_some_and(<[u8]>::is_empty)
    }
}
