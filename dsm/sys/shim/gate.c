// SPDX-License-Identifier: GPL-2.0
/*
 * Stops the changes to the state while a successor copies it. The successor's gate counts the hooks that run in the old
 * module, and holds new ones back for the copy. The old module stops its own commands and its clock.
 */
#include <linux/delay.h>
#include <linux/percpu.h>
#include <linux/rwsem.h>

#include "gate.h"

/* How long hooks are held back for those that are still running. One of them may sleep, or call another hook. */
#define DRAIN_US 200

static enum { OPEN, CLOSED, PASSED } gate __read_mostly;
/* Hooks that have entered the old module, and that have left it. One may leave on another processor. */
static DEFINE_PER_CPU(unsigned long, hooks_entered);
static DEFINE_PER_CPU(unsigned long, hooks_left);

/* Whether the old module still handles the hooks. If so, the caller owes dsm_gate_leave(). Any context but NMI. */
bool dsm_gate_enter(void)
{
	/* Pairs with the release in dsm_gate_switch(): the copied state is visible. */
	while (smp_cond_load_acquire(&gate, VAL != CLOSED) == OPEN) {
		this_cpu_inc(hooks_entered);
		/* Either this sees the gate closed, or dsm_gate_switch() sees the count. */
		smp_mb();
		if (READ_ONCE(gate) == OPEN)
			return true;
		dsm_gate_leave();
	}
	return false;
}

void dsm_gate_leave(void)
{
	/* Pairs with is_empty(): if it sees that a hook has left, it sees that it has entered, and all that it did. */
	smp_mb();
	this_cpu_inc(hooks_left);
}

static bool is_empty(void)
{
	unsigned long inside = 0;
	int cpu;

	for_each_possible_cpu(cpu)
		inside -= READ_ONCE(per_cpu(hooks_left, cpu));
	smp_mb();
	for_each_possible_cpu(cpu)
		inside += READ_ONCE(per_cpu(hooks_entered, cpu));
	return !inside;
}

/*
 * Calls `copy` while no hook runs, and then sends all hooks to this module. -EAGAIN: a hook is still running. After any
 * error the old module goes on.
 */
int dsm_gate_switch(int (*copy)(void))
{
	unsigned int waited;
	int ret = -EAGAIN;

	/* Other processors spin meanwhile, and a hook in an interrupt on this one would wait for ever. */
	guard(irqsave)();
	smp_store_mb(gate, CLOSED);
	for (waited = 0; waited < DRAIN_US; waited++) {
		if (is_empty()) {
			ret = copy();
			break;
		}
		udelay(1);
	}
	smp_store_release(&gate, ret ? OPEN : PASSED);
	return ret;
}

/* Waits for the hooks that have entered. Sleeps. */
void dsm_gate_drain(void)
{
	while (!is_empty())
		msleep(10);
}

static DECLARE_RWSEM(commands);
static bool are_frozen;

/* Whether a command or the clock may use the state. If so, the caller owes dsm_command_leave(). Sleeps. */
bool dsm_command_enter(void)
{
	down_read(&commands);
	if (!are_frozen)
		return true;
	up_read(&commands);
	return false;
}

void dsm_command_leave(void)
{
	up_read(&commands);
}

/* Waits for the commands that are running. */
void dsm_commands_freeze(bool frozen)
{
	guard(rwsem_write)(&commands);
	are_frozen = frozen;
}
