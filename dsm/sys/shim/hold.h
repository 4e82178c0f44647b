/* SPDX-License-Identifier: GPL-2.0 */
/* Packets that wait for a key. */
#ifndef DSM_SYS_HOLD_H
#define DSM_SYS_HOLD_H

#include <linux/types.h>

struct nf_hook_state;
struct sk_buff;

/* hold.c */
bool dsm_hold_packet(struct sk_buff *skb, const struct nf_hook_state *state, u32 snid);
void dsm_hold_stop(void);

/* In dsm/entry/transit.rs, for the worker. */
bool dsm_hold_take_news(void);
size_t dsm_hold_wanted(u16 *list, size_t room);
void dsm_hold_refresh(u32 snid, bool overdue);
bool dsm_hold_is_awaited(u32 snid);

#endif
