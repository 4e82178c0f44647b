// SPDX-License-Identifier: GPL-2.0
/*
 * Whether the running process is in a container, and the wait for the manager's answer about it. What the answer
 * means is decided in hooks/containers.rs.
 */
#include <linux/completion.h>
#include <linux/cred.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/fs_struct.h>
#include <linux/list.h>
#include <linux/mm_types.h>
#include <linux/mount.h>
#include <linux/nsproxy.h>
#include <linux/random.h>
#include <linux/sched/task.h>
#include <linux/spinlock.h>
#include <linux/user_namespace.h>

#include "commands.h"
#include "shim.h"

static bool has_own_mounts(void)
{
	struct task_struct *init;
	bool differs;

	rcu_read_lock();
	init = (struct task_struct *)dsm_init_task();
	task_lock(init);
	differs = !init->nsproxy || init->nsproxy->mnt_ns != current->nsproxy->mnt_ns;
	task_unlock(init);
	rcu_read_unlock();
	return differs;
}

/* Whether a user other than root created the outermost user namespace of the running process. */
static bool is_rootless(void)
{
	const struct user_namespace *ns = current_user_ns();

	while (ns->level > 1)
		ns = ns->parent;
	return !uid_eq(ns->owner, GLOBAL_ROOT_UID);
}

/* Whether the running process has its own mount namespace, with a mount as its root that is not PID 1's. Sleeps. */
u32 dsm_containment(void)
{
	u32 found = DSM_CONTAINED;
	struct file *program;
	struct path root;

	if (!has_own_mounts() || !dsm_is_chrooted())
		return 0;
	if (is_rootless())
		return DSM_CONTAINED;
	get_fs_root(current->fs, &root);
	rcu_read_lock();
	program = current->mm ? get_file_rcu(&current->mm->exe_file) : NULL;
	rcu_read_unlock();
	if (root.dentry != root.mnt->mnt_root)
		found = 0;
	else if (program && !path_is_under(&program->f_path, &root))
		found = DSM_CONTAINED_RUNTIME;
	if (program)
		fput(program);
	path_put(&root);
	return found;
}

struct question {
	struct list_head link;
	struct completion answered;
	u64 id;
	u32 scid;
};

static LIST_HEAD(questions);
static DEFINE_SPINLOCK(questions_lock);

/* A question is repeated this often, for a manager that was starting or has lost it. */
#define ROUND (HZ / 4)
/* 60 s for a manager that listens, and 10 s for one to come. */
#define ROUNDS 240
#define ROUNDS_IF_UNHEARD 6

/* Asks the manager for the zone of the running process. Returns 0 if it is refused, killed, or not answered. Sleeps. */
u32 dsm_container_ask(const u8 *cgroup, size_t len)
{
	struct question question = { .id = get_random_u64() };
	int rounds = ROUNDS;

	init_completion(&question.answered);
	scoped_guard(spinlock, &questions_lock)
		list_add_tail(&question.link, &questions);
	while (rounds > 0) {
		const int error = dsm_nl_send_question(question.id, cgroup, len);

		if (error == -ENODEV || wait_for_completion_killable_timeout(&question.answered, ROUND))
			break;
		rounds -= error == -ESRCH ? ROUNDS_IF_UNHEARD : 1;
	}
	/* With the lock, nobody is completing the question when it leaves the stack. */
	guard(spinlock)(&questions_lock);
	list_del(&question.link);
	return question.scid;
}

/* Ends the wait of a question; false if it is not open. */
bool dsm_container_answer(u64 id, u32 scid)
{
	struct question *question;

	guard(spinlock)(&questions_lock);
	list_for_each_entry(question, &questions, link) {
		if (question->id == id) {
			question->scid = scid;
			list_del_init(&question->link);
			complete(&question->answered);
			return true;
		}
	}
	return false;
}
