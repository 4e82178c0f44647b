// SPDX-License-Identifier: GPL-2.0
/*
 * What the audit needs of the kernel in softirq as in process context: how many lines and events
 * a kind of denial may still make, the time, the current process. It never sleeps and never
 * decides; what it holds back has been counted before.
 */
#include <linux/atomic.h>
#include <linux/hash.h>
#include <linux/jiffies.h>
#include <linux/minmax.h>
#include <linux/percpu.h>
#include <linux/pid.h>
#include <linux/sched.h>
#include <linux/string.h>
#include <linux/timekeeping.h>

#include "commands.h"
#include "shim.h"

#define KINDS_BITS 6
#define ZONES_BITS 6
#define NODES 256

/*
 * At most `burst` events in each interval. The kernel's own limiter does not fit: on 6.12 it refuses whoever finds its lock
 * taken, so that denials on two processors would hide each other.
 */
struct budget {
	atomic64_t state;	/* the interval's start in jiffies in the upper half, and the events since then in the lower */
	u32 interval;
	u32 burst;
};

/*
 * Each kind of denial has a budget of its own, so that a flood of one cannot hide another; all
 * together have one too. So that nobody who sends packets can use that up by making denials of many
 * kinds, each node whose labels are proven has a part of it, and all who prove nothing have one
 * together. Nodes whose SnIDs differ by a multiple of NODES share theirs. So that no user does by being
 * refused many things, each ScID has a part of it for its processes on this node; some share theirs.
 */
struct channel {
	struct budget all;
	struct budget strangers;
	struct budget node[NODES];
	struct budget zone[1 << ZONES_BITS];
	struct budget kind[1 << KINDS_BITS];
};

static struct channel channels[2];
/* More events, only for the first denial of each access. Repeats take nothing from these budgets. */
static struct channel firsts;
/* The denials that each channel has left out. Unlike the module's counters, these include failed sends, and are not inherited. */
static DEFINE_PER_CPU(u64[2], held);

static void budget(struct budget *budget, u32 interval, u32 burst)
{
	*budget = (struct budget){ .interval = interval, .burst = burst };
}

static void channel_init(struct channel *channel, int interval, int all)
{
	unsigned int i;

	budget(&channel->all, interval, all);
	budget(&channel->strangers, interval, all * 2 / 5);
	for (i = 0; i < ARRAY_SIZE(channel->node); i++)
		budget(&channel->node[i], interval, all / 5);
	for (i = 0; i < ARRAY_SIZE(channel->zone); i++)
		budget(&channel->zone[i], interval, all * 4 / 5);
	for (i = 0; i < ARRAY_SIZE(channel->kind); i++)
		budget(&channel->kind[i], interval, all / 10);
}

void dsm_audit_init(void)
{
	channel_init(&channels[DSM_AUDIT_LOG], 5 * HZ, clamp(dsm_param_log_lines, 10U, 1000000U));
	channel_init(&channels[DSM_AUDIT_EVENT], HZ, 1000);
	channel_init(&firsts, HZ, 1000);
}

static struct budget *budget_of(struct channel *c, u32 origin, u32 scid)
{
	switch (origin) {
	case DSM_AUDIT_OWN:
		return &c->zone[hash_32(scid, ZONES_BITS)];
	case DSM_AUDIT_STRANGERS:
		return &c->strangers;
	default:
		return &c->node[origin % NODES];
	}
}

/* Whether the budget is used up. Takes nothing from it, but starts the next interval if that is due. */
static __always_inline bool is_spent(struct budget *budget)
{
	const u64 state = atomic64_read_acquire(&budget->state);
	const u32 now = jiffies;

	if (now - upper_32_bits(state) <= budget->interval)
		return lower_32_bits(state) >= budget->burst;
	/* If this fails, another processor has changed the state, and the next caller checks again. */
	atomic64_cmpxchg(&budget->state, state, (u64)now << 32);
	return false;
}

static bool spend(struct budget *budget)
{
	return lower_32_bits(atomic64_inc_return(&budget->state)) <= budget->burst;
}

/* For a kind that has budget left. */
static noinline bool admit(struct channel *c, u32 origin, u32 scid, u32 slot)
{
	struct budget *theirs = budget_of(c, origin, scid);

	return !is_spent(theirs) && !is_spent(&c->all) && spend(theirs) && spend(&c->kind[slot]) && spend(&c->all);
}

/*
 * What becomes of one more denial of this kind, from there. One that a budget suppresses takes nothing from the others, so
 * a flood leaves them to other denials, and writes no shared cache line. Any context but NMI.
 */
u32 dsm_audit_admit(u32 origin, u32 scid, u32 kind, bool may_log, bool may_send, bool is_first)
{
	struct channel *log = &channels[DSM_AUDIT_LOG], *events = &channels[DSM_AUDIT_EVENT];
	const u32 slot = hash_32(kind, KINDS_BITS);
	u32 outcome = 0;

	if (may_log && !is_spent(&log->kind[slot]) && admit(log, origin, scid, slot))
		outcome = DSM_AUDIT_IS_LOGGED;
	else if (may_log)
		this_cpu_inc(held[DSM_AUDIT_LOG]);
	if (may_send && ((!is_spent(&events->kind[slot]) && admit(events, origin, scid, slot)) ||
			 (is_first && !is_spent(&firsts.kind[slot]) && admit(&firsts, origin, scid, slot))))
		outcome |= DSM_AUDIT_IS_SENT;
	else
		this_cpu_inc(held[DSM_AUDIT_EVENT]);
	return outcome;
}

void dsm_audit_hold(u32 channel, u64 count)
{
	this_cpu_add(held[channel & 1], count);
}

u64 dsm_audit_held(u32 channel)
{
	u64 sum = 0;
	int cpu;

	for_each_possible_cpu(cpu)
		sum += READ_ONCE(per_cpu(held[channel & 1], cpu));
	return sum;
}

u64 dsm_audit_now(void)
{
	return ktime_get_real_ns();
}

/* The current process' id; its name goes to comm, which holds DSM_COMM_LEN bytes. */
u32 dsm_audit_current(u8 *comm)
{
	u32 pid;

	if (dsm_syn_sender(&pid, comm))
		return pid;
	memcpy(comm, current->comm, DSM_COMM_LEN);
	return task_tgid_nr(current);
}
