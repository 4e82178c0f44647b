// SPDX-License-Identifier: GPL-2.0
/*
 * The time of day, and a worker that wakes Rust up when it is to look at it again. Which rules hold
 * at what time is Rust's matter.
 */
#include <linux/timekeeping.h>
#include <linux/workqueue.h>

#include "gate.h"
#include "shim.h"

static struct workqueue_struct *worker;

static void wake(struct work_struct *work)
{
	if (dsm_command_enter()) {
		dsm_clock_on_wake();
		dsm_command_leave();
	} else {
		dsm_clock_wake_in(1);
	}
}

static DECLARE_DELAYED_WORK(waking, wake);

int dsm_clock_init(void)
{
	worker = alloc_workqueue("dsm-clock", WQ_UNBOUND, 1);
	return worker ? 0 : -ENOMEM;
}

/* Waits for a look that is under way; nobody but that one asks to be woken any more. */
void dsm_clock_exit(void)
{
	cancel_delayed_work_sync(&waking);
	destroy_workqueue(worker);
}

/* Seconds since 1970, UTC. Any context. */
u64 dsm_clock_now(void)
{
	return ktime_get_real_seconds();
}

/* Instead of whenever it was asked for before. */
void dsm_clock_wake_in(u32 seconds)
{
	mod_delayed_work(worker, &waking, (unsigned long)seconds * HZ);
}
