// SPDX-License-Identifier: GPL-2.0
/*
 * Finds the tasks and sockets that netlink commands refer to. A command runs in the context of its sender, so pids are those
 * of the sender's pid namespace, and descriptors are the sender's.
 */
#include <linux/file.h>
#include <linux/net.h>
#include <linux/pid.h>
#include <linux/pid_namespace.h>
#include <linux/sched/signal.h>
#include <linux/sched/task.h>

#include "shim.h"

/* The task with this pid, or the running task if `pid` is NULL. NULL if there is none. Release it with dsm_put_task(). */
struct task_struct *dsm_lookup_task(const u32 *pid)
{
	struct task_struct *task = current;

	guard(rcu)();
	if (pid)
		task = *pid <= PID_MAX_LIMIT ? pid_task(find_vpid(*pid), PIDTYPE_PID) : NULL;
	if (task)
		get_task_struct(task);
	return task;
}

/* A task's pid in the namespace of the running process, or 0 if it has none there. */
u32 dsm_visible_pid(const struct task_struct *task)
{
	return task_pid_nr_ns((struct task_struct *)task, task_active_pid_ns(current));
}

/* Calls dsm_on_listed_task() for every thread of the machine. */
void dsm_list_tasks(void *visitor)
{
	struct task_struct *leader, *task;

	guard(rcu)();
	for_each_process_thread(leader, task)
		dsm_on_listed_task(visitor, task, leader);
}

/* The socket with this descriptor, or NULL. Release it with dsm_put_socket(). */
struct socket *dsm_lookup_socket(u32 fd)
{
	int error;

	return sockfd_lookup(fd, &error);
}

void dsm_put_socket(struct socket *socket)
{
	sockfd_put(socket);
}
