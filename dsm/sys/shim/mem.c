// SPDX-License-Identifier: GPL-2.0
/*
 * Memory, locks, grace periods and counters for the state tables. The locks are leaves: nothing
 * is called while one is held but the table's own list work. They never sleep, not on the rt flavour
 * either: unloading does not wait for a task that sleeps in a hook, unless the hook says so.
 * There the kernel's own spinlocks do sleep, so a hook takes them as a reader of RCU, who is waited for.
 */
#include <linux/bit_spinlock.h>
#include <linux/delay.h>
#include <linux/mm.h>
#include <linux/percpu.h>
#include <linux/percpu_counter.h>
#include <linux/random.h>
#include <linux/rcupdate.h>
#include <linux/sched.h>
#include <linux/slab.h>

#include "count.h"
#include "gate.h"
#include "shim.h"

/* By how many entries a processor's part of a size may differ from zero. */
#define BATCH 256

DEFINE_PER_CPU(u64[DSM_COUNTERS], dsm_counters);

static struct percpu_counter sizes[DSM_SIZES];

/* Hooks that have begun to sleep, and that have ended. One may end on another processor. */
static DEFINE_PER_CPU(unsigned long, sleepers_entered);
static DEFINE_PER_CPU(unsigned long, sleepers_left);

/* Each processor's numbers differ from the others' modulo their count. */
static DEFINE_PER_CPU(u64, last_id);

int dsm_mem_init(void)
{
	dsm_ids_skip(0);
	return percpu_counter_init_many(sizes, 0, GFP_KERNEL, DSM_SIZES);
}

void dsm_mem_exit(void)
{
	percpu_counter_destroy_many(sizes, DSM_SIZES);
}

void dsm_size_add(u32 size, int entries)
{
	percpu_counter_add_batch(&sizes[size], entries, BATCH);
}

u64 dsm_size_sum(u32 size)
{
	return percpu_counter_sum_positive(&sizes[size]);
}

u64 dsm_most_sockets(void)
{
	return percpu_counter_read(&sizes[DSM_SIZE_SOCKETS]) + percpu_counter_read(&sizes[DSM_SIZE_OTHER_SOCKETS]) +
	       2 * BATCH * (s64)nr_cpu_ids;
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

void *dsm_alloc(size_t size, bool atomic)
{
	if (!atomic)
		return kmalloc(size, GFP_KERNEL_ACCOUNT);
	guard(rcu)();
	return kmalloc(size, GFP_ATOMIC);
}

void dsm_free(void *p)
{
	guard(rcu)();
	kfree(p);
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
