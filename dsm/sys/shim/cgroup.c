// SPDX-License-Identifier: GPL-2.0
/*
 * Reads the cgroup and the uids of a process. Workloads select processes by these, and the cgroup's path names the systemd
 * unit. Nothing here changes state or sleeps.
 */
#include <linux/cgroup.h>
#include <linux/cred.h>
#include <linux/rcupdate.h>
#include <linux/sched.h>
#include <linux/string.h>
#include <linux/uidgid.h>
#include <net/sock.h>

#include "shim.h"

/*
 * Copies a cgroup's path in the unified hierarchy, ignoring cgroup namespaces, and returns its length. The owner of a
 * delegated cgroup can nest others without limit, so levels below `levels` are left out. A name that does not fit is left out
 * too, because its beginning could match another cgroup. Cgroups in this hierarchy cannot be renamed.
 */
static size_t path_of(struct cgroup *cgroup, u8 *path, size_t size, u32 levels)
{
	size_t len;

	path[0] = '\0';
	if (cgroup->level > (int)levels)
		cgroup = cgroup_ancestor(cgroup, levels);
	cgroup_path(cgroup, (char *)path, size);
	len = strnlen((const char *)path, size);
	if (len + 1 >= size)
		while (len > 0 && path[--len] != '/')
			;
	return len;
}

/* Copies the path of a task's cgroup. */
size_t dsm_cgroup_path(const struct task_struct *task, u8 *path, size_t size, u32 levels)
{
	guard(rcu)();
	return path_of(task_dfl_cgroup((struct task_struct *)task), path, size, levels);
}

/* Copies the path of the cgroup in which a socket was created. The socket holds a reference on it. */
size_t dsm_sock_cgroup(const struct sock *sk, u8 *path, size_t size, u32 levels)
{
#ifdef CONFIG_SOCK_CGROUP_DATA
	guard(rcu)();
	return path_of(sk->sk_cgrp_data.cgroup, path, size, levels);
#else
	return 0;
#endif
}

/* The running process's real uid, in the initial user namespace. A set-user-ID program does not change it. */
u32 dsm_real_user(void)
{
	return __kuid_val(current_uid());
}

static bool has_only(const struct cred *cred, kuid_t user)
{
	return uid_eq(cred->uid, user) && uid_eq(cred->euid, user) && uid_eq(cred->suid, user);
}

/* The uid that a thread takes for good with these credentials. It is 0 if the thread keeps another, or had only this one. */
u32 dsm_new_user(const struct cred *new, const struct cred *old)
{
	return has_only(new, new->uid) && !has_only(old, new->uid) ? __kuid_val(new->uid) : 0;
}

u32 dsm_task_user(const struct task_struct *task)
{
	return __kuid_val(task_cred_xxx(task, euid));
}
