/* SPDX-License-Identifier: GPL-2.0 */
/* What Rust needs for rules by host name. */
#ifndef DSM_SYS_HOSTS_H
#define DSM_SYS_HOSTS_H

#include <linux/types.h>

#include "skb.h"

/* The ends of a DNS reply. */
struct dsm_reply {
	u64 stream;		/* tells the receiving socket from all others */
	u8 address[16];		/* the sender's; one of IPv4 is mapped */
	u32 scid;
	u32 sscid;
	u32 ssnid;
	bool outside;
};

/* hosts.c */
void dsm_hosts_watch(bool watch);
void dsm_hosts_ask(u32 scid, const u8 *address);

/* syn.c */
bool dsm_syn_hold(const struct dsm_outgoing *out, u32 scid, const u8 *address);

/* In dsm/entry/hosts.rs. Under rcu_read_lock: whether an allowed packet from port 53 is copied to the manager. */
bool dsm_on_dns_reply(struct sock *sk, struct sk_buff *skb, const struct dsm_incoming *in, struct dsm_reply *reply);

#endif
