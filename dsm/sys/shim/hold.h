/* SPDX-License-Identifier: GPL-2.0 */
/* Packets that wait for a key. */
#ifndef DSM_SYS_HOLD_H
#define DSM_SYS_HOLD_H

#include <linux/types.h>

struct dsm_packet;
struct dsm_transit;
struct nf_hook_state;
struct sk_buff;

/* See Wait in dsm/sys/transit.rs. Any other value is the SnID of the node to wait for. */
#define DSM_WAIT_NO 0
#define DSM_WAIT_OVER 0x10000

/* hold.c */
bool dsm_hold_packet(struct sk_buff *skb, const struct nf_hook_state *state, u32 snid);
void dsm_hold_stop(void);

/* In dsm/entry/transit.rs. The first runs in a netfilter hook, and the others in the worker. */
u32 dsm_on_leaving(const struct dsm_packet *packet, const struct dsm_transit *transit, bool translated);
bool dsm_hold_take_news(void);
size_t dsm_hold_wanted(u16 *list, size_t room);
void dsm_hold_refresh(u32 snid, bool overdue);
bool dsm_hold_is_awaited(u32 snid);

#endif
