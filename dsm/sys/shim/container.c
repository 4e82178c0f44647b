// SPDX-License-Identifier: GPL-2.0
/*
 * Whether the running process is in a container, and the wait for the manager's answer about it. What the answer
 * means is decided in hooks/processes/containers.rs.
 */
#include <linux/cred.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/fs_struct.h>
#include <linux/mm_types.h>
#include <linux/mount.h>
#include <linux/namei.h>
#include <linux/pid_namespace.h>
#include <linux/sched.h>
#include <linux/user_namespace.h>

#include "commands.h"
#include "shim.h"

/* Mounts that are followed. A user can nest more, or keep adding some; such a process counts as in a container. */
#define MAX_NESTING 1024

/*
 * Whether the mount namespace of a directory has another root than PID 1, by pivot_root() or by a mount on top of "/".
 * Unlike the process's own root, chroot() does not change that. Sleeps.
 */
static bool has_own_root(const struct path *directory)
{
	struct vfsmount *root = mntget(directory->mnt);
	struct path above = *directory;
	unsigned int depth;
	bool differs;

	path_get(&above);
	for (depth = 0; depth < MAX_NESTING && follow_up(&above); depth++) {
		/* A mount on the root of another hides it. */
		if (above.dentry != above.mnt->mnt_root) {
			mntput(root);
			root = mntget(above.mnt);
		}
		cond_resched();
	}
	differs = depth == MAX_NESTING || !dsm_is_init_root(root->mnt_root);
	mntput(root);
	path_put(&above);
	return differs;
}

/*
 * Whether root has made the container of the running process: it created the outermost user namespace, if there is one,
 * or runs the parent. containerd creates a pod's namespace as the pod's user.
 */
static bool is_roots(void)
{
	const struct user_namespace *ns = current_user_ns();

	while (ns->level > 1)
		ns = ns->parent;
	guard(rcu)();
	return uid_eq(ns->owner, GLOBAL_ROOT_UID) ||
	       uid_eq(task_uid(rcu_dereference(current->real_parent)), GLOBAL_ROOT_UID);
}

/* Whether the running process is in a container, and still runs the runtime's program. Sleeps. */
u32 dsm_containment(void)
{
	struct file *program = NULL;
	struct path root;
	u32 found = 0;

	get_fs_root(current->fs, &root);
	if (has_own_root(&root)) {
		found = DSM_CONTAINED;
		scoped_guard(rcu)
			program = current->mm ? get_file_rcu(&current->mm->exe_file) : NULL;
	}
	if (program) {
		if (!path_is_under(&program->f_path, &root) && is_roots())
			found = DSM_CONTAINED_RUNTIME;
		fput(program);
	}
	path_put(&root);
	return found;
}

bool dsm_has_own_pids(void)
{
	return task_active_pid_ns(current) != &init_pid_ns;
}

/* 60 s for a manager that listens, and 10 s for one to come. */
#define ROUNDS 240
#define ROUNDS_IF_UNHEARD 6

/* Asks the manager for the zone of the running process. Returns 0 if it is refused, killed, or not answered. Sleeps. */
u32 dsm_container_ask(const u8 *cgroup, size_t len)
{
	struct dsm_question question;
	int rounds = ROUNDS;

	dsm_question_open(&question, 0);
	while (rounds > 0) {
		const int error = dsm_nl_send_container_question(question.id, task_tgid_nr(current), cgroup, len);

		if (error == -ENODEV || dsm_question_wait(&question))
			break;
		rounds -= error == -ESRCH ? ROUNDS_IF_UNHEARD : 1;
	}
	return dsm_question_close(&question);
}
