// SPDX-License-Identifier: GPL-2.0
/*
 * Whose the running process is, beside its zone: its cgroup, from which its unit follows, and its user. Reads only;
 * never sleeps.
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
 * The path of a cgroup in the unified hierarchy, from the root of all, whatever the name space that it sees; its
 * length. Who was given a cgroup may nest others in it without end: what lies deeper than `levels` is left out, and so
 * is a name that does not fit, which would be another one if it were cut. There nothing is ever renamed.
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

/* That of a task. */
size_t dsm_cgroup_path(const struct task_struct *task, u8 *path, size_t size, u32 levels)
{
	guard(rcu)();
	return path_of(task_dfl_cgroup((struct task_struct *)task), path, size, levels);
}

/* That of the process that created a socket; the socket holds a reference on the cgroup. */
size_t dsm_sock_cgroup(const struct sock *sk, u8 *path, size_t size, u32 levels)
{
#ifdef CONFIG_SOCK_CGROUP_DATA
	guard(rcu)();
	return path_of(sk->sk_cgrp_data.cgroup, path, size, levels);
#else
	return 0;
#endif
}

/* Its real uid: who started it, whatever a program's file makes of it. As the first user name space numbers it. */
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
