// SPDX-License-Identifier: GPL-2.0
/*
 * Memory, locks, grace periods and counters for the state tables. A lock is held only for
 * the table's own list work, and a flow's also to look up its socket. They never sleep, not on the rt flavour
 * either: unloading does not wait for a task that sleeps in a hook, unless the hook says so.
 * There the kernel's own spinlocks do sleep, so a hook takes them as a reader of RCU, who is waited for.
 */
#include <linux/bit_spinlock.h>
#include <linux/delay.h>
#include <linux/mm.h>
#include <linux/module.h>
#include <linux/percpu.h>
#include <linux/percpu_counter.h>
#include <linux/random.h>
#include <linux/rcupdate.h>
#include <linux/sched.h>
#include <linux/slab.h>

#include "count.h"
#include "gate.h"
#include "probes.h"
#include "shim.h"

/* By how many entries a processor's part of a size may differ from zero. */
static s32 count_batch __read_mostly;

DEFINE_PER_CPU(u64[DSM_COUNTERS], dsm_counters);

static struct percpu_counter sizes[DSM_SIZES];

/* For the entries of TCP and of UDP sockets. */
static struct kmem_cache *caches[2];

/*
 * The TCP entries that a processor has freed last, or NULL. They pass between processes, so no TCP entry is charged to a
 * cgroup. UDP has none, because the kernel frees its sockets in large batches.
 */
#define SPARES 4
static DEFINE_PER_CPU(void *[SPARES], spares);

/* Hooks that have begun to sleep, and that have ended. One may end on another processor. */
static DEFINE_PER_CPU(unsigned long, sleepers_entered);
static DEFINE_PER_CPU(unsigned long, sleepers_left);

/* Each processor's numbers differ from the others' modulo their count. */
static DEFINE_PER_CPU(u64, last_id);

static struct kmem_cache *create_cache(const char *kind, unsigned int size)
{
	const slab_flags_t flags = SLAB_TYPESAFE_BY_RCU | SLAB_HWCACHE_ALIGN;
	char name[MODULE_NAME_LEN + 8];

	snprintf(name, sizeof(name), "%s_%s", THIS_MODULE->name, kind);
#ifdef DSM_HAVE_FREE_POINTER_OFFSET
	/* Its free list takes the place of an entry's rcu_head. */
	return kmem_cache_create(name, size, &(struct kmem_cache_args){ .use_freeptr_offset = true }, flags);
#else
	return kmem_cache_create(name, size, 0, flags, NULL);
#endif
}

int dsm_mem_init(void)
{
	count_batch = clamp(dsm_param_sockets / (64 * nr_cpu_ids), 1U, 256U);
	dsm_param_flows = dsm_param_flows ?: clamp(totalram_pages() * PAGE_SIZE / 16 / DSM_FLOW_BYTES, DSM_FEWEST_FLOWS, 1UL << 22);
	dsm_ids_skip(0);
	caches[0] = create_cache("tcp", DSM_TCP_CACHE);
	caches[1] = create_cache("udp", DSM_UDP_CACHE);
	if (caches[0] && caches[1] && !percpu_counter_init_many(sizes, 0, GFP_KERNEL, DSM_SIZES))
		return 0;
	dsm_mem_exit();
	return -ENOMEM;
}

void dsm_mem_exit(void)
{
	int cpu;

	for_each_possible_cpu(cpu)
		for (int i = 0; i < SPARES; i++)
			kfree(per_cpu(spares[i], cpu));
	if (percpu_counter_initialized(sizes))
		percpu_counter_destroy_many(sizes, DSM_SIZES);
	kmem_cache_destroy(caches[0]);
	kmem_cache_destroy(caches[1]);
}

void dsm_size_add(u32 size, int entries)
{
	percpu_counter_add_batch(&sizes[size], entries, count_batch);
}

u64 dsm_size_sum(u32 size)
{
	return percpu_counter_sum_positive(&sizes[size]);
}

u64 dsm_size_estimate(u32 size)
{
	return percpu_counter_read_positive(&sizes[size]);
}

u64 dsm_sockets_estimate(void)
{
	return dsm_size_estimate(DSM_SIZE_SOCKETS) + dsm_size_estimate(DSM_SIZE_OTHER_SOCKETS);
}

/* A number that has not been given out before, and is not 0. */
u64 dsm_id_next(void)
{
	return this_cpu_add_return(last_id, nr_cpu_ids);
}

/* No number so far is higher. */
u64 dsm_id_highest(void)
{
	u64 highest = 0;
	int cpu;

	for_each_possible_cpu(cpu)
		highest = max(highest, per_cpu(last_id, cpu));
	return highest;
}

/* Gives out only higher numbers from now on. No hook may run. */
void dsm_ids_skip(u64 highest)
{
	int cpu;

	for_each_possible_cpu(cpu)
		per_cpu(last_id, cpu) = highest + cpu;
}

static const gfp_t gfp_of[] = {
	[DSM_PROCESS] = GFP_KERNEL_ACCOUNT,
	[DSM_ATOMIC] = GFP_ATOMIC,
	[DSM_NOWAIT] = GFP_NOWAIT | __GFP_NOWARN | __GFP_ACCOUNT,
	[DSM_REPLACEMENT] = GFP_KERNEL,
};

/* From the cache whose entries have this size; without one, from kmalloc. */
void *dsm_alloc(size_t cache, size_t size, u32 context)
{
	const bool is_reader = IS_ENABLED(CONFIG_PREEMPT_RT) && context == DSM_ATOMIC;
	gfp_t gfp;
	void *p;

	for (int i = 0; cache == DSM_TCP_CACHE && i < SPARES; i++) {
		p = this_cpu_xchg(spares[i], NULL);
		if (p)
			return p;
	}
	gfp = cache == DSM_TCP_CACHE ? gfp_of[context] & ~__GFP_ACCOUNT : gfp_of[context];
	if (is_reader)
		rcu_read_lock();
	p = cache ? kmem_cache_alloc(caches[cache == DSM_UDP_CACHE], gfp) : kmalloc(size, gfp);
	if (is_reader)
		rcu_read_unlock();
	return p;
}

void dsm_free(size_t cache, void *p)
{
	for (int i = 0; cache == DSM_TCP_CACHE && i < SPARES; i++) {
		p = this_cpu_xchg(spares[i], p);
		if (!p)
			return;
	}
	if (IS_ENABLED(CONFIG_PREEMPT_RT))
		rcu_read_lock();
	if (cache)
		kmem_cache_free(caches[cache == DSM_UDP_CACHE], p);
	else
		kfree(p);
	if (IS_ENABLED(CONFIG_PREEMPT_RT))
		rcu_read_unlock();
}

struct dsm_node {
	struct rcu_head rcu;
};

void dsm_free_rcu(void *p)
{
	struct dsm_node *node = p;

	kfree_rcu(node, rcu);
}

/* The lock is the lowest bit of a word. */
unsigned long dsm_lock(unsigned long *word)
{
	unsigned long flags;

	local_irq_save(flags);
	bit_spin_lock(0, word);
	return flags;
}

void dsm_unlock(unsigned long *word, unsigned long flags)
{
	__bit_spin_unlock(0, word);
	local_irq_restore(flags);
}

void dsm_rcu_lock(void)
{
	rcu_read_lock();
}

void dsm_rcu_unlock(void)
{
	rcu_read_unlock();
}

void dsm_synchronize(void)
{
	synchronize_rcu();
}

void dsm_barrier(void)
{
	rcu_barrier();
}

void dsm_resched(void)
{
	cond_resched();
}

/* Of whoever may move on meanwhile. */
u32 dsm_processor(void)
{
	return raw_smp_processor_id();
}

void dsm_count(u32 counter)
{
	if (counter < DSM_COUNTERS)
		this_cpu_inc(dsm_counters[counter]);
}

void dsm_count_many(u32 counter, u64 count)
{
	if (counter < DSM_COUNTERS)
		this_cpu_add(dsm_counters[counter], count);
}

u64 dsm_count_sum(u32 counter)
{
	u64 sum = 0;
	int cpu;

	if (counter < DSM_COUNTERS)
		for_each_possible_cpu(cpu)
			sum += per_cpu(dsm_counters[counter], cpu);
	return sum;
}

void dsm_sleeper_enter(void)
{
	this_cpu_inc(sleepers_entered);
}

void dsm_sleeper_leave(void)
{
	/* Pairs with dsm_has_sleepers(): whoever sees that it has left sees that it has entered, and all that it did. */
	smp_mb();
	this_cpu_inc(sleepers_left);
}

/* As SRCU counts its readers. A hook that entered before the last grace period is not missed. */
bool dsm_has_sleepers(void)
{
	unsigned long entered = 0, left = 0;
	int cpu;

	for_each_possible_cpu(cpu)
		left += READ_ONCE(per_cpu(sleepers_left, cpu));
	smp_mb();
	for_each_possible_cpu(cpu)
		entered += READ_ONCE(per_cpu(sleepers_entered, cpu));
	return entered != left;
}

void dsm_sleepers_wait(void)
{
	while (dsm_has_sleepers())
		fsleep(USEC_PER_MSEC);
}

/* A number that nobody can predict. Any context. */
u64 dsm_random(void)
{
	return get_random_u64();
}
