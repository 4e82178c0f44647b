/* SPDX-License-Identifier: GPL-2.0 */
/* What hooks and commands do while the module is being replaced. Not for Rust. */
#ifndef DSM_SYS_GATE_H
#define DSM_SYS_GATE_H

#include <linux/jump_label.h>
#include <linux/netfilter.h>

#include "handover.h"

/* The netfilter hooks that must see a packet exactly once. Modules of different releases share these numbers. */
enum dsm_nf { DSM_NF_OUT4, DSM_NF_OUT6, DSM_NF_LOCAL_IN, DSM_NF_POST_ROUTING, DSM_NF_HOOKS };

nf_hookfn dsm_on_local_out, dsm_on_local_out6, dsm_on_local_in, dsm_on_post_routing;

/* handover.c */
DECLARE_STATIC_KEY_FALSE(dsm_handing_over);
unsigned int dsm_nf_detour(enum dsm_nf hook, struct sk_buff *skb, const struct nf_hook_state *state);

/* Defines the function `name` that netfilter calls in place of `handler`. */
#define DSM_NF_HOOK(name, hook, handler)								\
	static unsigned int name(void *priv, struct sk_buff *skb, const struct nf_hook_state *state)	\
	{												\
		if (static_branch_unlikely(&dsm_handing_over))						\
			return dsm_nf_detour(hook, skb, state);						\
		return handler(priv, skb, state);							\
	}

/* gate.c */
bool dsm_gate_enter(void);
void dsm_gate_leave(void);
int dsm_gate_switch(int (*copy)(void));
void dsm_gate_drain(void);
void dsm_commands_freeze(bool frozen);

/* slots.c */
unsigned long dsm_find_symbol(const char *name, bool (*hold)(unsigned long address));
void dsm_slots_inherit(struct module *predecessor);
void dsm_slots_intercept(bool intercept);
void dsm_slots_disown(void);

/* mem.c */
bool dsm_has_sleepers(void);

#endif
