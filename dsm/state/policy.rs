// SPDX-License-Identifier: GPL-2.0

//! The active policy. Hooks read it under RCU, without locks or allocation. A new policy replaces
//! it atomically, and only after it has been fully verified.

use super::{files, nodes, quarantine, signers};
use crate::engine::{release::Release, Image, Mode, Moment, Phase, Policy, PolicyMeta, ScId, SnId};
use crate::refusal::Refusal;
use crate::sys::handover::{kind, Record, Sink};
use crate::sys::sync::lock::{self, Guarded};
use crate::sys::sync::ptrmap::{self, Held};
use crate::sys::sync::rcu::RcuCell;
use crate::sys::{clock, hosts, params, revoke::Stay, transit};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use kernel::{alloc::KVVec, prelude::*};

/// Serializes policy changes, and holds the reference that keeps the module loaded while the active
/// policy forbids unloading.
static INSTALL: Guarded<lock::INSTALL, Option<Stay>> = Guarded::new(&lock::INSTALL, None);

/// The node ID that a signed permission to unload the module must name; 0 means none. It is fixed
/// when a policy starts to forbid unloading, or when the node first gets an ID after that. Root
/// therefore cannot use another node's permission by changing this node's ID. Written under
/// [`INSTALL`].
static PINNED_SNID: AtomicU32 = AtomicU32::new(0);
/// The value of [`PINNED_SNID`] that a module of 1.1.0 passes on if its own predecessor did not say
/// which node ID a signed permission to unload must name. With this value, every such permission is
/// rejected while the policy forbids unloading.
const UNPINNED: u32 = u32::MAX;

/// The active policy's binary image, with its metadata and its epoch, which counts the policies
/// installed so far.
struct InForce {
    image: KVVec<u8>,
    meta: PolicyMeta,
    epoch: u64,
    /// The zones whose node matters to a rule between zones, sorted. `None` if they are too many.
    told_apart: Option<KVVec<ScId>>,
}

impl InForce {
    #[inline(always)]
    fn view<'a>(&'a self, held: &'a Held<'_>) -> Policy<'a> {
        Policy::from_validated(&self.image, &self.meta)
            .at(moment())
            .under(quarantine::get(held))
    }
}

/// The most zones in [`InForce::told_apart`].
const MOST_TOLD_APART: usize = 4096;

static IN_FORCE: RcuCell<InForce> = RcuCell::empty();
/// The number of policies installed since the module was loaded. Written after the new policy is
/// published.
static EPOCH: AtomicU64 = AtomicU64::new(0);

/// The time against which time-limited rules are evaluated. It is updated with each policy and by
/// the timer, never by packet hooks, so that no rule expires without the cached verdicts being
/// invalidated.
static TIME: AtomicU64 = AtomicU64::new(0);

/// The number of the node's current operating phase, such as installation or execution. A rule can
/// be limited to certain phases.
static PHASE: AtomicU32 = AtomicU32::new(Phase::Execution.number());

/// Whether TCP connections are labelled only in their handshakes. False without a policy.
static HANDSHAKE: AtomicBool = AtomicBool::new(false);

/// Whether a TCP connection is labelled only in its handshake, rather than in every segment.
#[inline(always)]
pub(crate) fn handshake() -> bool {
    HANDSHAKE.load(Ordering::Relaxed)
}

static KERNEL_AS_DEFAULT: AtomicBool = AtomicBool::new(false);

/// Whether the kernel's own sockets count as the default zone's; otherwise they are exempt.
#[inline(always)]
pub(crate) fn kernel_as_default() -> bool {
    KERNEL_AS_DEFAULT.load(Ordering::Relaxed)
}

static HAS_HOST_NAMES: AtomicBool = AtomicBool::new(false);

/// Whether any rule of the active policy matches hosts by name.
#[inline(always)]
pub(crate) fn has_host_names() -> bool {
    HAS_HOST_NAMES.load(Ordering::Relaxed)
}

static GUARDS_METADATA: AtomicBool = AtomicBool::new(false);

/// Whether a zone needs a rule that names the cloud's metadata service to reach it.
#[inline(always)]
pub(crate) fn guards_metadata() -> bool {
    GUARDS_METADATA.load(Ordering::Relaxed)
}

/// Guards the cloud's metadata service from now on. Returns true if it was not guarded. Process
/// context.
pub(crate) fn guard_metadata() -> bool {
    let _install = INSTALL.lock();
    let is_new = !GUARDS_METADATA.swap(true, Ordering::Relaxed);
    if is_new {
        super::changed();
    }
    is_new
}

/// Calls `f` with the active policy, if any, and its epoch, which counts policy installations. The
/// policy has not been replaced as long as [`epoch`] returns the same number. Any context; `f` must
/// not sleep.
#[inline]
pub(crate) fn with<R>(f: impl FnOnce(Option<&Policy<'_>>, u64) -> R) -> R {
    ptrmap::read(|held| match IN_FORCE.get(held) {
        Some(in_force) => f(Some(&in_force.view(held)), in_force.epoch),
        None => f(None, 0),
    })
}

/// Returns the active policy, if there is one. Any context.
#[inline(always)]
pub(crate) fn get<'a>(held: &'a Held<'_>) -> Option<Policy<'a>> {
    Some(IN_FORCE.get(held)?.view(held))
}

/// Returns the active policy if it has accounts or socket labels. Nothing else of a policy enters
/// a key of the [verdict table](super::verdicts) or [`socket_scid`], so the fast paths call this
/// instead of [`get`], which builds a whole view. Any context.
#[inline(always)]
pub(crate) fn for_keys<'a>(held: &'a Held<'_>) -> Option<Policy<'a>> {
    let in_force = IN_FORCE.get(held)?;
    if !in_force.meta.has_socket_labels() && in_force.meta.accounts().is_empty() {
        return None;
    }
    Some(in_force.view(held))
}

/// Whether a zone is in quarantine on this node. Any context.
#[inline(always)]
pub(crate) fn is_quarantined(zone: ScId, held: &Held<'_>) -> bool {
    !quarantine::get(held).is_empty()
        && get(held).is_some_and(|policy| policy.is_quarantined(zone, nodes::own()))
}

/// Whether a rule between zones may depend on the node that this zone sends from. Any context.
pub(crate) fn tells_nodes_apart(zone: ScId, held: &Held<'_>) -> bool {
    IN_FORCE.get(held).is_some_and(|in_force| {
        let zones = in_force.told_apart.as_ref();
        let class = in_force.meta.accounts().class_of(zone);
        zones.is_none_or(|it| it.binary_search(&class).is_ok())
    })
}

fn zones_told_apart(policy: &Policy<'_>) -> Result<Option<KVVec<ScId>>, Refusal> {
    let mut zones = KVVec::new();
    if !policy.meta().has_node_rules() {
        return Ok(Some(zones));
    }
    let mut room = KVVec::with_capacity(MOST_TOLD_APART, GFP_KERNEL)?;
    (0..MOST_TOLD_APART).try_for_each(|_| room.push(ScId::DEFAULT, GFP_KERNEL))?;
    let found = policy.zones_told_apart_by_node(&mut room);
    let Some(found) = found.and_then(|len| room.get(..len)) else {
        return Ok(None);
    };
    zones.extend_from_slice(found, GFP_KERNEL)?;
    Ok(Some(zones))
}

/// Returns the ID of the zone that rules treat a socket as belonging to. If the policy assigns the
/// socket's local port to a zone, it is that zone; otherwise it is `owner`.
#[inline(always)]
pub(crate) fn socket_scid(
    policy: Option<&Policy<'_>>,
    owner: ScId,
    protocol: u8,
    port: u16,
) -> ScId {
    let policy = policy
        .filter(|policy| policy.meta().has_socket_labels() && port != 0 && !owner.is_exempt());
    policy
        .and_then(|policy| policy.socket_label(protocol, port))
        .map_or(owner, |(scid, _rule)| scid)
}

/// Returns the node's operating phase and the time, which decide whether a rule that is limited to
/// a phase or has an expiry time applies.
#[inline]
pub(crate) fn moment() -> Moment {
    Moment {
        phase: phase(),
        time: TIME.load(Ordering::Relaxed),
    }
}

/// Returns the node's current operating phase, such as installation or execution. A rule can be
/// limited to certain phases. Any context.
#[inline]
pub(crate) fn phase() -> Phase {
    Phase::from_number(PHASE.load(Ordering::Relaxed)).unwrap_or(Phase::Execution)
}

/// Sets the node's operating phase, such as installation or execution, to which rules can be
/// limited. Returns true if the phase has changed. Process context.
pub(crate) fn set_phase(phase: Phase) -> bool {
    let _install = INSTALL.lock();
    let differs = PHASE.swap(phase.number(), Ordering::Relaxed) != phase.number();
    if differs {
        super::changed();
        pr_notice!("the node is in phase {}\n", phase.name());
    }
    differs
}

/// Updates the time against which time-limited rules are evaluated. Returns true if a rule expired,
/// or became valid again because the clock was set back. Process context.
pub(crate) fn refresh_clock() -> bool {
    let _install = INSTALL.lock();
    let now = clock::now();
    let before = TIME.swap(now, Ordering::Relaxed);
    let (from, to) = (before.min(now), before.max(now));
    let ends = with(|policy, _| policy.and_then(|policy| policy.next_end(from)));
    let differs = ends.is_some_and(|end| end <= to);
    if differs {
        super::changed();
        pr_notice!("policy {}: a rule has expired\n", version());
    }
    differs
}

/// Returns the number of policies installed so far; 0 without a policy. Any context.
#[inline]
pub(crate) fn epoch() -> u64 {
    EPOCH.load(Ordering::Acquire)
}

/// Returns the node's mode, which says whether denials are enforced, only logged, or not made at
/// all. Any context.
#[inline]
pub(crate) fn mode() -> Mode {
    with(|policy, _| match policy {
        Some(policy) => policy.mode(),
        None if params::enrolled() => Mode::Closed,
        None => Mode::NoPolicy,
    })
}

/// Returns the active policy's version; 0 without a policy, and for the initial policy that is
/// loaded during boot. Any context.
pub(crate) fn version() -> u64 {
    with(|policy, _| policy.map_or(0, |policy| policy.meta().version()))
}

/// Verifies a signed policy image and activates it. Returns its version. A large image may take
/// seconds.
pub(crate) fn install(image: KVVec<u8>, signature: &[u8]) -> Result<u64, Refusal> {
    let verify = |signers: &Option<signers::Signers>| {
        let trusted = signers.as_ref().ok_or(Refusal::NoAnchor)?;
        trusted.verify(&image, signature)
    };
    let verified_by = signers::version();
    verify(&signers::SIGNERS.lock())?;
    let meta = validate(&image)?;
    if meta.enforcing() && meta.has_programs() && !crate::sys::measure::is_available() {
        return Err(Refusal::NoIma);
    }
    let file_rules = prepare_files(&image, &meta)?;
    // The signers must not change until the policy is active, but may have changed meanwhile.
    let signers = signers::SIGNERS.lock();
    if signers::version() != verified_by {
        verify(&signers)?;
    }
    // Hold the installation lock from the check of the policy's version until the policy is active,
    // so that no other policy is installed in between.
    let mut stay = INSTALL.lock();
    if *meta.cluster() != nodes::cluster()? {
        return Err(Refusal::OtherCluster {
            found: *meta.cluster(),
        });
    }
    let in_force = version();
    // Accept version 0, which marks the policy that is loaded during boot, only if no policy has
    // been installed yet.
    let is_boot_policy = meta.version() == 0 && epoch() == 0;
    if meta.version() <= in_force && !is_boot_policy {
        return Err(Refusal::VersionNotRising {
            found: meta.version(),
            in_force,
        });
    }
    if meta.version() < params::min_version() && !is_boot_policy {
        return Err(Refusal::Superseded {
            found: meta.version(),
            least: params::min_version(),
        });
    }
    if stay.is_none() {
        PINNED_SNID.store(nodes::own().get(), Ordering::Relaxed);
    }
    activate(image, meta, file_rules, epoch() + 1, &mut stay)
}

/// Resolves the paths of a validated image. That may wait for storage, so no lock must be held.
fn prepare_files(image: &[u8], meta: &PolicyMeta) -> Result<files::Prepared, Refusal> {
    files::Prepared::new(&Policy::from_validated(image, meta)).map_err(|_| Refusal::NoMemory)
}

/// Stores the node ID that a signed permission to unload the module must name, unless one is
/// already stored. This is needed because a policy that is loaded during boot can forbid unloading
/// before the node has an ID.
pub(crate) fn pin_first_snid(snid: SnId) {
    let _install = INSTALL.lock();
    if PINNED_SNID.load(Ordering::Relaxed) == 0 {
        PINNED_SNID.store(snid.get(), Ordering::Relaxed);
    }
}

/// Verifies a file in which the policy's signers permit unloading the module on this node, and then
/// allows unloading until the next policy is installed or the module is upgraded. The policy stays
/// active.
pub(crate) fn release(bytes: &[u8], signature: &[u8]) -> Result<(), Refusal> {
    let release = Release::parse(bytes).map_err(|error| Refusal::Release { error })?;
    let signers = signers::SIGNERS.lock();
    let trusted = signers.as_ref().ok_or(Refusal::NoAnchor)?;
    let mut stay = INSTALL.lock();
    let cluster = nodes::cluster()?;
    let snid = match PINNED_SNID.load(Ordering::Relaxed) {
        // If the policy does not forbid unloading, accept a signed permission to unload that names
        // the node's current ID. It grants nothing that root could not do anyway.
        pinned if stay.is_none() && pinned != release.snid.get() => nodes::own().get(),
        UNPINNED => return Err(Refusal::SnidUnpinned),
        pinned => pinned,
    };
    if snid == 0 {
        return Err(Refusal::NoSnid);
    }
    // Reject a signed permission to unload that was made for an outdated policy version. Compare it
    // with the lowest accepted version too, because the active version is 0 while the policy that
    // was loaded during boot is in use.
    release
        .check(&cluster, snid, version().max(params::min_version()))
        .map_err(|error| Refusal::Release { error })?;
    trusted.verify_release(bytes, signature)?;
    *stay = None;
    pr_notice!("the signers have released node {snid}: the module may be unloaded\n");
    Ok(())
}

fn validate(image: &[u8]) -> Result<PolicyMeta, Refusal> {
    let image = Image::validate_for_boot(image).map_err(|fault| Refusal::Image {
        offset: fault.offset,
        expected: fault.expected,
        found: fault.found,
    })?;
    Ok(image.meta())
}

/// Passes the active policy to the new module during an upgrade; the image is empty if there is no
/// policy. Also passes the number of policies installed, the node's operating phase (such as
/// installation), the node ID that a signed permission to unload must name, and whether the
/// metadata service is guarded.
pub(crate) fn export(sink: &mut Sink) {
    let mut image = KVVec::new();
    // Copy the policy image, because the new module may sleep while it reads it, which RCU forbids.
    // Netlink commands are blocked during an upgrade, so the length and the bytes are read from the
    // same policy.
    let len = IN_FORCE.with(|active| active.map_or(0, |active| active.image.len()));
    if image.resize(len, 0, GFP_KERNEL).is_err() {
        return sink.fail(ENOMEM);
    }
    IN_FORCE.with(|active| {
        image
            .iter_mut()
            .zip(active.map_or(&[][..], |it| &it.image))
            .for_each(|(to, from)| *to = *from)
    });
    sink.put(
        kind::POLICY,
        &[
            phase().number().into(),
            epoch(),
            PINNED_SNID.load(Ordering::Relaxed).into(),
            guards_metadata().into(),
        ],
        &image,
    );
}

/// Restores the policy and the related settings that the old module's [`export`] passes on during
/// an upgrade. The policy's signatures are not checked, because the old module has verified them.
pub(crate) fn import(record: &Record<'_>) -> Result<(), Refusal> {
    let [phase, epoch, pinned, guards_metadata] = record.first();
    PHASE.store(phase as u32, Ordering::Relaxed);
    PINNED_SNID.store(pinned as u32, Ordering::Relaxed);
    GUARDS_METADATA.store(guards_metadata == 1, Ordering::Relaxed);
    if record.bytes.is_empty() {
        return Ok(());
    }
    let mut image = KVVec::new();
    image.extend_from_slice(record.bytes, GFP_KERNEL)?;
    let meta = validate(&image)?;
    let file_rules = prepare_files(&image, &meta)?;
    activate(image, meta, file_rules, epoch, &mut INSTALL.lock()).map(drop)
}

/// Allows this module to be unloaded. Called when the new module has taken over during an upgrade,
/// or when loading has failed.
pub(crate) fn allow_unloading() {
    *INSTALL.lock() = None;
}

/// Makes a validated image the active policy, and returns its version.
fn activate(
    image: KVVec<u8>,
    meta: PolicyMeta,
    file_rules: files::Prepared,
    epoch: u64,
    stay: &mut Option<Stay>,
) -> Result<u64, Refusal> {
    // With the benchmark parameter `hooks_only`, which makes all hooks do nothing, do not register
    // the netfilter hooks for encryption, because nothing would unregister them at unload.
    if meta.encrypts() && !params::hooks_only() {
        transit::prepare_encryption().map_err(|_| Refusal::NoMemory)?;
    }
    let stays = !meta.unload() && !params::unload();
    // Take a module reference to prevent unloading. This yields `None` if the module is already
    // being unloaded, which cannot be stopped. A failure below drops the reference again.
    let reference = stays.then(Stay::new).flatten();
    let told_apart = zones_told_apart(&Policy::from_validated(&image, &meta))?;
    // INVARIANT: `meta` is the result of validating `image`, and `image` is never changed
    // afterwards.
    let next = KBox::new(
        InForce {
            image,
            meta,
            epoch,
            told_apart,
        },
        GFP_KERNEL,
    )?;
    // Activate the policy's file rules after every other step that can fail, so that they never
    // have to be undone.
    file_rules.activate().map_err(|_| Refusal::NoMemory)?;
    TIME.store(clock::now(), Ordering::Relaxed);
    // Apply the new policy's settings for matching host names and watching DNS replies before it is
    // published. `IN_FORCE.replace` waits for an RCU grace period, during which hooks already use
    // the new policy.
    HAS_HOST_NAMES.store(meta.has_host_names(), Ordering::Relaxed);
    hosts::watch(meta.watches_dns());
    transit::watch_plaintext(meta.encrypts());
    IN_FORCE.replace(Some(next));
    EPOCH.store(epoch, Ordering::Release);
    HANDSHAKE.store(!meta.every_packet(), Ordering::Relaxed);
    transit::set_encrypting(meta.encrypts());
    KERNEL_AS_DEFAULT.store(meta.kernel_as_default(), Ordering::Relaxed);
    super::changed();
    *stay = reference;
    pr_notice!(
        "policy {} is active, {}, {} rules, epoch {}\n",
        meta.version(),
        mode().name(),
        meta.rules(),
        epoch
    );
    Ok(meta.version())
}

/// Fails if the active policy was written for a cluster other than the one with the ID `cluster`.
pub(crate) fn check_cluster(cluster: &[u8; 16]) -> Result<(), Refusal> {
    let clash = with(|policy, _| policy.is_some_and(|policy| policy.meta().cluster() != cluster));
    if clash {
        Err(Refusal::ClusterInForce)
    } else {
        Ok(())
    }
}

/// Sets the node's cluster ID, unless the active policy names another.
pub(crate) fn set_cluster(cluster: &[u8; 16]) -> Result<(), Refusal> {
    let _install = INSTALL.lock();
    check_cluster(cluster)?;
    if let Some(map) = nodes::MAP.lock().as_mut() {
        map.set_cluster(*cluster);
    }
    Ok(())
}

/// Drops the policy. Called at unload, after all hooks have stopped.
pub(crate) fn clear() {
    allow_unloading();
    HANDSHAKE.store(false, Ordering::Relaxed);
    IN_FORCE.replace(None);
    EPOCH.store(0, Ordering::Release);
}
