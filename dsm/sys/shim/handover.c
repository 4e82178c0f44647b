// SPDX-License-Identifier: GPL-2.0
/*
 * Both sides of a replacement (docs/internals/module-replacement.md). The module that is being loaded drives it, through the running
 * module's `dsm_handover`. The two have different names: one is dsm, and the other dsm_next.
 */
#include <linux/delay.h>
#include <linux/kmemleak.h>
#include <linux/module.h>
#include <linux/netdevice.h>
#include <linux/rcupdate_wait.h>
#include <linux/skbuff.h>

#include "commands.h"
#include "gate.h"
#include "inet.h"
#include "shim.h"

/* Rises with any change to the structures below or to the records. */
#define VERSION 5
/* The version of the previous release, which is the oldest that this module takes over from. */
#define PREVIOUS_VERSION 4
#define PREVIOUS_RELEASE "1.1.0"
/* How long the old module may stay busy. */
#define PATIENCE (10 * HZ)
/* How long a task may stay in the kernel without sleeping. The old module takes commands meanwhile. */
#define GRACE_TIMEOUT (30 * HZ)

struct dsm_inherited {
	bool enrolled, unload;
	unsigned int sockets, log_lines;
	unsigned long long min_version;
	const char *anchor, *program_signer;
};

struct dsm_handover {
	/* These two stay first in every version. */
	u32 version;
	struct module *module;
	int (*begin)(struct dsm_inherited *parameters);
	bool (*has_sleepers)(void);
	void (*freeze)(bool frozen);
	int (*export)(bool live, dsm_put_t put);
	void (*end)(bool replaced);
	nf_hookfn *nf[DSM_NF_HOOKS];
};

DEFINE_STATIC_KEY_FALSE(dsm_handing_over);

bool dsm_param_retired;

/* The old module --------------------------------------------------------------------------- */

/* Set while this module enforces, and no successor is at work. */
static bool is_replaceable;

static int begin(struct dsm_inherited *parameters)
{
	if (READ_ONCE(dsm_param_retired))
		return -ENOENT;
	if (dsm_param_hooks_only || !xchg(&is_replaceable, false))
		return -EBUSY;
	*parameters = (struct dsm_inherited){
		.enrolled = dsm_param_enrolled,
		.unload = dsm_param_unload,
		.sockets = dsm_param_sockets,
		.log_lines = dsm_param_log_lines,
		.min_version = dsm_param_min_version,
		.anchor = dsm_param_anchor,
		.program_signer = dsm_param_program_signer,
	};
	static_branch_enable(&dsm_handing_over);
	return 0;
}

static int export(bool live, dsm_put_t put)
{
	/* It would end without notice. */
	return READ_ONCE(dsm_capturing) ? -EAGAIN : dsm_on_export(live, put);
}

static void end(bool replaced)
{
	if (replaced) {
		/* Commands stay frozen: nothing removes freed objects from the tables any more. */
		WRITE_ONCE(dsm_param_retired, true);
		dsm_slots_disown();
		dsm_on_retired();
		dsm_nl_unregister();
		return;
	}
	static_branch_disable(&dsm_handing_over);
	dsm_handover_ready();
}

/* A successor finds it by name. */
extern const struct dsm_handover dsm_handover;
const struct dsm_handover dsm_handover = {
	.version = VERSION,
	.module = THIS_MODULE,
	.begin = begin,
	.has_sleepers = dsm_has_sleepers,
	.freeze = dsm_commands_freeze,
	.export = export,
	.end = end,
	.nf = {
		[DSM_NF_OUT4] = dsm_on_local_out,
#if IS_ENABLED(CONFIG_IPV6)
		[DSM_NF_OUT6] = dsm_on_local_out6,
#endif
		[DSM_NF_LOCAL_IN] = dsm_on_local_in,
		[DSM_NF_POST_ROUTING] = dsm_on_post_routing,
	},
};

/* From here on, commands run and a successor may begin. */
void dsm_handover_ready(void)
{
	dsm_commands_freeze(false);
	smp_store_release(&is_replaceable, true);
}

/* The new module --------------------------------------------------------------------------- */

static const struct dsm_handover *predecessor;
static bool has_intercepted, has_taken_over;

/*
 * Netfilter cannot swap two hooks in one step. The new module's runs first, because it was registered later with the same
 * priority. It marks the packet, and the old module's skips it. `peeked` is otherwise unused until a socket has the packet.
 */
unsigned int dsm_nf_detour(enum dsm_nf hook, struct sk_buff *skb, const struct nf_hook_state *state)
{
	const struct dsm_handover *old = READ_ONCE(predecessor);
	unsigned int verdict;

	if (!old) {
		const bool is_handled = skb->peeked || READ_ONCE(dsm_param_retired);

		skb->peeked = 0;
		return is_handled ? NF_ACCEPT : dsm_handover.nf[hook](NULL, skb, state);
	}
	if (dsm_gate_enter()) {
		verdict = old->nf[hook](NULL, skb, state);
		dsm_gate_leave();
	} else {
		verdict = dsm_handover.nf[hook](NULL, skb, state);
	}
	if (verdict == NF_ACCEPT)
		skb->peeked = 1;
	return verdict;
}

/* Whether another module enforces after this one is gone: its successor, or the predecessor that it has failed to replace. */
bool dsm_has_other_enforcer(void)
{
	return READ_ONCE(dsm_param_retired) || predecessor;
}

/* The paths are only shown, and tested for presence. The certificates come with the state. */
static void inherit(const struct dsm_inherited *parameters)
{
	static char anchor[256], program_signer[256];

	strscpy(anchor, parameters->anchor ?: "");
	strscpy(program_signer, parameters->program_signer ?: "");
	dsm_param_anchor = parameters->anchor ? anchor : NULL;
	dsm_param_program_signer = parameters->program_signer ? program_signer : NULL;
	dsm_param_hooks_only = false;
	dsm_param_enrolled = parameters->enrolled;
	dsm_param_unload = parameters->unload;
	dsm_param_sockets = parameters->sockets;
	dsm_param_log_lines = parameters->log_lines;
	dsm_param_min_version = parameters->min_version;
}

static bool hold(unsigned long address)
{
	return try_module_get(((const struct dsm_handover *)address)->module);
}

/* Returns 1 if a module is running, and then owes dsm_predecessor_release(); 0 if none is; or an error. */
int dsm_predecessor_find(void)
{
	const bool is_next = strcmp(THIS_MODULE->name, "dsm");
	struct dsm_inherited parameters;
	const struct dsm_handover *old;
	int ret = -ENOENT;

	old = (const void *)dsm_find_symbol(is_next ? "dsm:dsm_handover" : "dsm_next:dsm_handover", hold);
	if (old) {
		if (old->version < PREVIOUS_VERSION)
			ret = -EOPNOTSUPP;
		else
			ret = old->version > VERSION ? -EPROTO : old->begin(&parameters);
		if (ret)
			module_put(old->module);
	}
	if (ret == -ENOENT && !is_next)
		return 0;
	if (ret == -ENOENT)
		pr_err("no running module can be replaced: load dsm, or reboot if it is of an older release\n");
	else if (ret == -EOPNOTSUPP)
		pr_err("cannot replace the running module, which is too old: upgrade to " PREVIOUS_RELEASE " first, or reboot\n");
	else if (ret)
		pr_err("cannot replace the running module, which is %s\n",
		       ret == -EPROTO ? "of a newer release: reboot to downgrade" : "busy, or loaded with hooks_only");
	/* modprobe would report -ENOENT as an unknown symbol. */
	if (ret)
		return ret == -ENOENT ? -ENODEV : ret;
	inherit(&parameters);
	dsm_commands_freeze(true);
	dsm_slots_inherit(old->module);
	predecessor = old;
	static_branch_enable(&dsm_handing_over);
	return 1;
}

/* Repeats a step while it returns -EAGAIN. */
static int patiently(int (*step)(void))
{
	const unsigned long deadline = jiffies + PATIENCE;
	int ret;

	while ((ret = step()) == -EAGAIN && time_before(jiffies, deadline))
		msleep(5);
	return ret;
}

/* dsm_slots_quiesce() with a timeout. A busy SQPOLL thread neither sleeps nor leaves the kernel, so Tasks RCU waits for ever. */
static int try_quiesce(void)
{
	struct rcu_synchronize *grace = kzalloc(sizeof(*grace), GFP_KERNEL);

	if (!grace)
		return -ENOMEM;
	synchronize_rcu();
	init_completion(&grace->completion);
	/* The lock's key and name for lockdep are in this module, which the lock may outlive. */
	lockdep_set_notrack_class(&grace->completion.wait.lock);
	/* The callback is the kernel's own, because it may run after this module is gone. */
	call_rcu_tasks(&grace->head, wakeme_after_rcu);
	if (wait_for_completion_timeout(&grace->completion, GRACE_TIMEOUT)) {
		kfree(grace);
		return 0;
	}
	/* The callback will still write to it. */
	kmemleak_ignore(grace);
	pr_err("a kernel thread does not sleep, probably io_uring's SQPOLL (iou-sqp in `ps -eL`): stop its program, and try again\n");
	return -EBUSY;
}

static int await_sleepers(void)
{
	return predecessor->has_sleepers() ? -EAGAIN : 0;
}

static int copy_settings(void)
{
	int ret;

	predecessor->freeze(true);
	ret = predecessor->export(false, dsm_on_import);
	if (ret)
		predecessor->freeze(false);
	return ret;
}

static int copy_objects(void)
{
	return predecessor->export(true, dsm_on_import);
}

static int switch_hooks(void)
{
	return dsm_gate_switch(copy_objects);
}

/* The slots have been found, and the netfilter hooks registered. After success, this module handles all hooks. */
int dsm_predecessor_take_over(void)
{
	/* A probe: once hooks have entered this module, even a failed load cannot end without a grace period. */
	int ret = try_quiesce();

	if (ret)
		return ret;
	has_intercepted = true;
	dsm_slots_intercept(true);
	/* As for an unload: afterwards, every hook that runs has passed the gate. */
	ret = try_quiesce();
	ret = ret ?: patiently(await_sleepers);
	ret = ret ?: try_quiesce();
	ret = ret ?: patiently(copy_settings);
	/* No -EAGAIN: copy_settings() has found no capture, and the commands that start one are frozen. */
	ret = ret ?: predecessor->export(true, dsm_on_census);
	ret = ret ?: dsm_on_reserve();
	/* The policy may have added netfilter hooks. */
	synchronize_net();
	ret = ret ?: patiently(switch_hooks);
	has_taken_over = !ret;
	if (ret == -EAGAIN)
		pr_err("the running module stays busy: wait for a capture, a policy or a container's start to end\n");
	if (ret) {
		/* First, because what has blocked the switch may block the rest too. The gate passes all hooks on meanwhile. */
		predecessor->freeze(false);
		dsm_slots_intercept(false);
	}
	return ret == -EAGAIN ? -EBUSY : ret;
}

/* After a takeover, this module has claimed its slots. After a failure, it has unregistered its netfilter hooks. */
void dsm_predecessor_release(void)
{
	const struct dsm_handover *old = predecessor;

	if (has_taken_over)
		pr_notice("%s has replaced %s\n", THIS_MODULE->name, old->module->name);
	else
		pr_err("the replacement has failed, and %s keeps enforcing\n", old->module->name);
	if (has_intercepted && !has_taken_over) {
		dsm_slots_quiesce();
		dsm_gate_drain();
		dsm_slots_quiesce();
	}
	old->end(has_taken_over);
	static_branch_disable(&dsm_handing_over);
	/* The old module's hooks stay to clear the last marks. */
	synchronize_net();
	WRITE_ONCE(predecessor, NULL);
	module_put(old->module);
}
