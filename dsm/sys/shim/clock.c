// SPDX-License-Identifier: GPL-2.0
/* The time of day, and a worker that calls Rust once a second. */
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
	}
	queue_delayed_work(worker, to_delayed_work(work), HZ);
}

static DECLARE_DELAYED_WORK(waking, wake);

int dsm_clock_init(void)
{
	worker = alloc_workqueue("dsm-clock", WQ_UNBOUND, 1);
	if (!worker)
		return -ENOMEM;
	queue_delayed_work(worker, &waking, HZ);
	return 0;
}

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
