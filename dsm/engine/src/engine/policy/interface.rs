// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Decides which of the kernel's interfaces a zone may use.

use super::super::decide::Decision;
use super::super::files::FileMode;
use super::super::ids::{ScId, SnId};
use super::super::image::FileEntry;
use super::super::interface::{Interface, Standing};
use super::super::permission::{SocketPermission, SystemPermission};
use super::super::reason::Reason;
use super::{Finding, Policy};
use core::cmp::Ordering;

impl Policy<'_> {
    /// May a process of this zone use an interface? An image with the former defaults allows all of them.
    ///
    /// Unless a rule grants a socket family without labels, the zone needs `create_unmediated` too; see
    /// [`Self::interface_with_permission`].
    pub fn interface(&self, zone: ScId, node: SnId, interface: Interface) -> Decision {
        self.interface_unless_implied(zone, node, interface, false)
    }

    /// Whether an interface is open to every zone, because it needs no grant and no rule names it. This needs no look-up.
    #[inline]
    pub fn is_open_to_all(&self, interface: Interface) -> bool {
        let is_named = self.meta.interfaces.wrapping_shr(interface as u32) & 1 != 0;
        !is_named
            && matches!(
                interface.standing(),
                Standing::Ordinary | Standing::IpProtocol
            )
    }

    /// As [`Self::interface`]. With `is_implied`, only a deny refuses it.
    pub fn interface_unless_implied(
        &self,
        zone: ScId,
        node: SnId,
        interface: Interface,
        is_implied: bool,
    ) -> Decision {
        if zone.is_exempt() || !self.meta().has_safe_defaults() {
            return Decision::PERMIT;
        }
        let mut finding = self.find_on_page(zone, node, interface.page(), interface.bit());
        let mode = match interface.standing() {
            _ if is_implied || zone == ScId::DEFAULT => FileMode::Open,
            Standing::Ordinary | Standing::IpProtocol | Standing::Raw => FileMode::Open,
            Standing::Closed | Standing::Unlabelled | Standing::With(_) => self.confinement(zone),
        };
        if let Standing::With(permissions) = interface.standing() {
            if mode != FileMode::Open && !finding.is_granted() {
                finding = finding.with(self.find_any_permission(zone, node, permissions));
            }
        }
        let needs_grant = || {
            mode != FileMode::Open || {
                let permission = SocketPermission::CreateUnmediated;
                interface.is_unlabelled()
                    && zone != ScId::DEFAULT
                    && !self.socket(zone, node, zone, permission).is_by_right()
            }
        };
        // `default="allow"` does not open an interface, as it does not open a confined zone's files.
        let decision = match self.settle(finding, true) {
            denied if denied.reason == Reason::DeniedByRule => denied,
            _ if finding.grant == 0 && mode != FileMode::Open => self.refuse(Reason::NoPermission),
            open if finding.grant == 0 || finding.is_granted() || !open.is_by_right() => open,
            _ if needs_grant() => Decision::staged(Reason::StagedGrant, finding.grant),
            open => open,
        };
        let is_only_logged = mode == FileMode::Audit && decision.reason == Reason::NoPermission;
        Decision {
            permit: decision.permit || is_only_logged,
            ..decision
        }
    }

    /// [`Self::interface`], and then the permission that a socket family without labels needs if no rule grants it.
    pub fn interface_with_permission(
        &self,
        zone: ScId,
        node: SnId,
        interface: Interface,
    ) -> Decision {
        let decision = self.interface(zone, node, interface);
        if !interface.is_unlabelled()
            || zone == ScId::DEFAULT
            || self.grants_interface(zone, node, interface)
        {
            return decision;
        }
        decision.and(|| self.socket(zone, node, zone, SocketPermission::CreateUnmediated))
    }

    /// Whether a rule grants the zone an interface, if only a staged one.
    pub fn grants_interface(&self, zone: ScId, node: SnId, interface: Interface) -> bool {
        let finding = self.find_on_page(zone, node, interface.page(), interface.bit());
        finding.grant != 0
    }

    /// The grant of one of these system permissions that no enforced rule denies, with its staged deny.
    fn find_any_permission(&self, zone: ScId, node: SnId, permissions: u16) -> Finding {
        let all = SystemPermission::ALL.iter().map(|it| it.bit());
        all.filter(|bit| bit & permissions != 0)
            .map(|bit| self.find_system(zone, node, bit))
            .filter(|it| it.grant != 0 && self.settle(*it, true).reason != Reason::DeniedByRule)
            .fold(Finding::default(), Finding::with)
    }

    /// The zone's value of `files`, as far as interfaces go: accounts are never open.
    fn confinement(&self, zone: ScId) -> FileMode {
        let modes = self.meta.file_modes.within(self.bytes, 0);
        let mode_of = |zone: ScId| {
            // The modes are records of one length, sorted by their zones.
            let (mut low, mut high) = (0, modes.len() / FileEntry::HEAD_LEN);
            while low < high {
                let middle = low.midpoint(high);
                let record = modes.get(middle.checked_mul(FileEntry::HEAD_LEN)?..)?;
                let (entry, _) = FileEntry::split_first(record)?;
                match entry.zone.cmp(&zone) {
                    Ordering::Less => low = middle.wrapping_add(1),
                    Ordering::Greater => high = middle,
                    Ordering::Equal => return entry.role.mode(),
                }
            }
            None
        };
        let mode = mode_of(self.class_of(zone)).or_else(|| mode_of(FileEntry::EVERY_ZONE));
        match mode.unwrap_or(FileMode::Open) {
            FileMode::Open if self.meta.accounts.class_or_range_of(zone).is_some() => {
                FileMode::Confined
            }
            mode => mode,
        }
    }
}
