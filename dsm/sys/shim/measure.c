// SPDX-License-Identifier: GPL-2.0
/*
 * Measures programs with IMA. Whether a measurement is pinned or signed is decided in dsm/hooks/processes/programs.rs.
 */
#include <crypto/hash_info.h>
#include <crypto/sha2.h>
#include <linux/binfmts.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/ima.h>
#include <linux/mm_types.h>
#include <linux/sched/task.h>

#include "shim.h"

/* IMA uses its stored measurement if it has a current one, and reads the file otherwise. Sleeps. */
static int measure(struct file *file, u8 *sha256)
{
	const int algorithm = ima_file_hash(file, sha256, SHA256_DIGEST_SIZE);

	if (algorithm < 0)
		return algorithm;
	return algorithm == HASH_ALGO_SHA256 ? 0 : -EOPNOTSUPP;
}

/* The SHA-256 of the file that an exec loads. The exec denies writes to it. Sleeps. */
int dsm_bprm_measure(const struct linux_binprm *bprm, u8 *sha256)
{
	return measure(bprm->file, sha256);
}

/* The SHA-256 of the program that a task runs. Sleeps. */
int dsm_task_measure(const struct task_struct *ctask, u8 *sha256)
{
	struct task_struct *task = (struct task_struct *)ctask;
	struct file *file = NULL;
	int error;

	task_lock(task);
	rcu_read_lock();
	if (task->mm)
		file = get_file_rcu(&task->mm->exe_file);
	rcu_read_unlock();
	task_unlock(task);
	if (!file)
		return -ESRCH;
	error = measure(file, sha256);
	fput(file);
	return error;
}
