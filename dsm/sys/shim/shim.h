/* SPDX-License-Identifier: GPL-2.0 */
/*
 * The C shim as Rust sees it: what static calls, static keys, sk_buff and netfilter need and
 * Rust cannot reach. Read by bindgen and by every C file of the module, so it names kernel
 * types only as opaque ones and must never include a kernel header beyond linux/types.h.
 */
#ifndef DSM_SYS_SHIM_H
#define DSM_SYS_SHIM_H

#include <linux/types.h>

#include "clock.h"
#include "files.h"
#include "genl.h"
#include "handover.h"
#include "hold.h"
#include "hooks.h"
#include "hosts.h"
#include "mem.h"
#include "net.h"
#include "queue.h"
#include "records.h"
#include "revoke.h"
#include "sctp.h"
#include "skb.h"
#include "transit.h"

/* params.c: the module's parameters, fixed from insmod on. */
extern bool dsm_param_hooks_only;
extern bool dsm_param_enrolled;
extern char *dsm_param_anchor;
extern char *dsm_param_program_signer;
extern unsigned long long dsm_param_min_version;
extern bool dsm_param_unload;
extern unsigned int dsm_param_sockets;
extern unsigned int dsm_param_flows;
#define DSM_FLOW_BYTES 192
#define DSM_FEWEST_FLOWS 65536UL
extern unsigned int dsm_param_log_lines;

/* addrs.c: follows the addresses of the interfaces in the initial network namespace. */
int dsm_addrs_watch(void);
void dsm_addrs_unwatch(void);
/* In entry/notifier.rs. An IPv4 address, in host order, was added or removed. May sleep. */
void dsm_addrs_on_change(u32 address, bool here);
/* Likewise. The complete current list of IPv6 addresses. */
void dsm_addrs_on_change6(const u8 (*addresses)[16], size_t count);

/* audit.c: the rate limits for denials. They have two channels: the kernel log and netlink events. */
#define DSM_AUDIT_LOG 0
#define DSM_AUDIT_EVENT 1
/* A denial's origin: a zone of this node, an unauthenticated peer, or otherwise the node with that SnID. */
#define DSM_AUDIT_OWN 0
#define DSM_AUDIT_STRANGERS U32_MAX
/* The flags that dsm_audit_admit() returns. */
#define DSM_AUDIT_IS_LOGGED 1
#define DSM_AUDIT_IS_SENT 2
void dsm_audit_init(void);
u32 dsm_audit_admit(u32 origin, u32 scid, u32 kind, bool may_log, bool may_send, bool is_first);
void dsm_audit_hold(u32 channel, u64 count);
u64 dsm_audit_held(u32 channel);
u64 dsm_audit_now(void);
u32 dsm_audit_current(u8 *comm);

/* cms.c: certificates and signatures. */
struct key;
int dsm_cms_signer(const u8 *der, size_t len, struct key **signer);
void dsm_cms_forget(struct key *signer);
ssize_t dsm_cms_read(const char *path, void **der);
void dsm_cms_free(void *der);
int dsm_cms_verify(struct key *signer, const u8 *data, size_t len, const u8 *signature, size_t signature_len);
void dsm_cms_sha256(const u8 *data, size_t len, u8 *hash);

/* measure.c: the SHA-256 of a program, by IMA. They sleep. */
int dsm_bprm_measure(const struct linux_binprm *bprm, u8 *sha256);
int dsm_task_measure(const struct task_struct *task, u8 *sha256);

/* container.c. They sleep. */
#define DSM_CONTAINED 1
#define DSM_CONTAINED_RUNTIME 2 /* root made the container, and the running program is outside it */
u32 dsm_containment(void);
bool dsm_has_own_pids(void);
u32 dsm_container_ask(const u8 *cgroup, size_t len);

/* slots.c: vacant LSM slots, claimed and given back. */
int dsm_slots_find(const char **missing);
void dsm_slots_claim(void);
void dsm_slots_disable_receive(void);
void dsm_slots_disable(void);
void dsm_slots_quiesce(void);
void dsm_slots_release(void);
unsigned int dsm_slots_count(void);
const char *dsm_slots_name(unsigned int i);
unsigned int dsm_slots_index(unsigned int i);

#endif
