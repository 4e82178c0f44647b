// SPDX-License-Identifier: GPL-2.0
/*
 * A process's table of mounts, and paths as that process sees them. The kernel's own structures for mounts are private,
 * so this reads mountinfo, from an instance of procfs that no mount can cover. It acts with the kernel's credentials, to
 * which no file rule applies.
 */
#include <linux/compat.h>
#include <linux/cred.h>
#include <linux/delay.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/fs_struct.h>
#include <linux/mount.h>
#include <linux/namei.h>
#include <linux/nsproxy.h>
#include <linux/poll.h>
#include <linux/sched/task.h>
#include <linux/slab.h>
#include <linux/workqueue.h>

#include <asm/unistd.h>

#include "inet.h"
#include "shim.h"

/* Mounts come in bursts. After a long update the delay is longer, so that the worker does not take a whole CPU. */
#define UPDATE_DELAY (HZ / 10)
#define MAX_UPDATE_DELAY (2 * HZ)
/* Nothing reports that a directory above a mount point has been renamed. */
#define UPDATE_PERIOD (60 * HZ)
/* An unmount and a look-up wait for each other for at most this many pauses of a millisecond. */
#define UNMOUNT_ROUNDS 100
/* No hook reports that an unmount has failed, so it counts as over after this time. */
#define UNMOUNT_TIME (HZ / 10)

/* An open table. If it is watched, the kernel calls on_change() before any process can reach a new mount. */
struct dsm_watch {
	struct file *file;
	poll_table poll;
	wait_queue_head_t *queue;
	wait_queue_entry_t entry;
};

static struct vfsmount *procfs;
static struct workqueue_struct *updater;
/* How long the last update took, in jiffies. */
static unsigned long update_time;
/* The look-ups that have references to mounts, and so would make an unmount fail with EBUSY. */
static atomic_t lookups;
/* The process that is about to unmount, which is only compared, and until when look-ups wait for it. */
static const struct task_struct *unmounter;
static unsigned long unmount_until;

static void update(struct work_struct *work);
static DECLARE_DELAYED_WORK(update_soon, update);
static DECLARE_DELAYED_WORK(update_periodically, update);

static void update(struct work_struct *work)
{
	const unsigned long began = jiffies;

	dsm_on_mounts_update();
	WRITE_ONCE(update_time, jiffies - began);
	if (work == &update_periodically.work)
		queue_delayed_work(updater, &update_periodically, UPDATE_PERIOD);
}

/* Any context. */
void dsm_mounts_update_soon(void)
{
	queue_delayed_work(updater, &update_soon, clamp_t(unsigned long, 4 * READ_ONCE(update_time), UPDATE_DELAY, MAX_UPDATE_DELAY));
}

int dsm_mounts_init(void)
{
	/* procfs is built in, so the reference on its type needs no release. */
	struct file_system_type *type = get_fs_type("proc");

	procfs = type ? kern_mount(type) : ERR_PTR(-ENODEV);
	if (IS_ERR(procfs))
		return PTR_ERR(procfs);
	updater = alloc_ordered_workqueue("dsm-mounts", 0);
	if (!updater) {
		kern_unmount(procfs);
		return -ENOMEM;
	}
	queue_delayed_work(updater, &update_periodically, UPDATE_PERIOD);
	return 0;
}

/* No table is open, and no hook runs. A late job may still ask for an update, which is then ignored. */
void dsm_mounts_exit(void)
{
	disable_delayed_work_sync(&update_periodically);
	disable_delayed_work_sync(&update_soon);
	destroy_workqueue(updater);
	kern_unmount(procfs);
}

static int on_change(wait_queue_entry_t *entry, unsigned int mode, int flags, void *key)
{
	/* A look-up can trigger an automount, which its system call has not announced. */
	const bool is_call = dsm_task_acts() && !current->nameidata;

	if (READ_ONCE(unmounter) == current)
		WRITE_ONCE(unmounter, NULL);
	/* This call changes only flags, and has no hook. */
	if (!is_call || in_compat_syscall() || dsm_system_call() != __NR_mount_setattr)
		dsm_on_mounts_changed(is_call);
	return 0;
}

static void enqueue(struct file *file, wait_queue_head_t *queue, poll_table *poll)
{
	struct dsm_watch *table = container_of(poll, struct dsm_watch, poll);

	table->queue = queue;
	init_waitqueue_func_entry(&table->entry, on_change);
	add_wait_queue(queue, &table->entry);
}

static const struct cred *act_as_kernel(void)
{
	return override_creds(rcu_access_pointer(init_task.cred));
}

/* NULL and an errno on failure. */
static struct dsm_watch *open_table(const struct path *root, const char *name, int *error)
{
	struct dsm_watch *table = kzalloc(sizeof(*table), GFP_KERNEL);
	const struct cred *caller;

	*error = -ENOMEM;
	if (!table)
		return NULL;
	caller = act_as_kernel();
	table->file = file_open_root(root, name, O_RDONLY | O_NONBLOCK | O_NOATIME, 0);
	revert_creds(caller);
	*error = PTR_ERR_OR_ZERO(table->file);
	if (*error) {
		kfree(table);
		return NULL;
	}
	return table;
}

/* Opens a file in a process's root directory, to be read like a table. */
struct dsm_watch *dsm_text_open(const struct task_struct *task, const char *name, int *error)
{
	struct dsm_watch *table;
	struct path root;

	*error = -ESRCH;
	if (!dsm_get_root(task, &root))
		return NULL;
	table = open_table(&root, name, error);
	path_put(&root);
	return table;
}

/* The table keeps the process's root directory in use. */
struct dsm_watch *dsm_mounts_open(const struct task_struct *task, bool watch, int *error)
{
	struct dsm_watch *table;
	char name[32];

	snprintf(name, sizeof(name), "%d/mountinfo", task->pid);
	table = open_table(&(struct path){ .mnt = procfs, .dentry = procfs->mnt_root }, name, error);
	if (table && watch) {
		init_poll_funcptr(&table->poll, enqueue);
		vfs_poll(table->file, &table->poll);
	}
	return table;
}

ssize_t dsm_mounts_read(struct dsm_watch *table, u8 *buffer, size_t size)
{
	const struct cred *caller = act_as_kernel();
	const ssize_t len = kernel_read(table->file, buffer, size, &table->file->f_pos);

	revert_creds(caller);
	return len;
}

void dsm_mounts_close(struct dsm_watch *table)
{
	if (table->queue)
		remove_wait_queue(table->queue, &table->entry);
	fput(table->file);
	kfree(table);
}

/* Waits for the running look-ups, and has new ones wait until the caller has unmounted. */
void dsm_mounts_before_unmount(void)
{
	for (unsigned int rounds = UNMOUNT_ROUNDS; rounds; rounds--) {
		WRITE_ONCE(unmount_until, jiffies + UNMOUNT_TIME);
		WRITE_ONCE(unmounter, current);
		/* Pairs with begin_lookup(): at least one of the two sees the other. */
		smp_mb();
		if (!atomic_read(&lookups))
			return;
		fsleep(USEC_PER_MSEC);
	}
}

static void begin_lookup(void)
{
	for (unsigned int rounds = UNMOUNT_ROUNDS;; rounds--) {
		atomic_inc(&lookups);
		smp_mb();
		if (!rounds || !READ_ONCE(unmounter) || time_after(jiffies, READ_ONCE(unmount_until)))
			return;
		atomic_dec(&lookups);
		fsleep(USEC_PER_MSEC);
	}
}

/*
 * Goes to a name in a directory, and to whatever is mounted there. The kernel's own look-up would ask a server or wait for
 * an automount, so it is used only for what the cache lacks on a local file system. The cache has every mount point.
 */
static int step(struct path *at, const char *name, size_t len, bool cached)
{
	struct qstr key = QSTR_INIT(name, len);
	char copy[NAME_MAX + 1] = {};
	struct dentry *child;
	struct path next;
	int error;

	if (!d_is_dir(at->dentry) || len > NAME_MAX)
		return -ENOENT;
	key.hash = full_name_hash(at->dentry, name, len);
	child = d_lookup(at->dentry, &key);
	if (child && d_is_positive(child)) {
		dput(at->dentry);
		at->dentry = child;
		while (d_mountpoint(at->dentry) && follow_down_one(at))
			cond_resched();
		return 0;
	}
	error = child ? -ENOENT : -EAGAIN;
	dput(child);
	if (cached || !dsm_is_local(at->dentry))
		return error;
	memcpy(copy, name, len);
	error = vfs_path_lookup(at->dentry, at->mnt, copy, LOOKUP_NO_SYMLINKS | LOOKUP_MOUNTPOINT, &next);
	if (!error) {
		path_put(at);
		*at = next;
	}
	return error;
}

/*
 * Looks a path without dots up in a process's root directory. It follows no symbolic link, and never waits for a server.
 * With `cached` it takes no lock of a file, and reads no storage. -EAGAIN: it cannot tell. After an error, `found` is the last
 * file that it has reached, or is unchanged if the process is exiting.
 */
int dsm_path_get(const struct task_struct *task, const char *name, bool cached, struct dsm_path *found)
{
	const struct cred *caller;
	struct path path;
	int error = 0;
	size_t len;

	if (!dsm_get_root(task, &path))
		return -ESRCH;
	begin_lookup();
	caller = act_as_kernel();
	for (; *name && !error; name += len ?: 1) {
		len = strchrnul(name, '/') - name;
		error = len ? step(&path, name, len, cached) : 0;
	}
	revert_creds(caller);
	*found = (struct dsm_path){ path.mnt, path.dentry, .is_counted = true };
	return error;
}

void dsm_path_put(const struct dsm_path *path)
{
	path_put(&(struct path){ .mnt = path->mount, .dentry = path->dentry });
	if (path->is_counted)
		atomic_dec(&lookups);
}

/* Whether a process has another root directory than PID 1. */
bool dsm_has_other_root(const struct task_struct *task)
{
	struct path root;
	bool differs;

	if (!dsm_get_root(task, &root))
		return false;
	differs = !dsm_is_init_root(root.dentry);
	path_put(&root);
	return differs;
}

/* Whether two processes are in different mount namespaces. */
bool dsm_has_other_mounts(const struct task_struct *task, const struct task_struct *other)
{
	const struct task_struct *both[] = { task, other };
	const struct mnt_namespace *found[2];

	for (unsigned int i = 0; i < 2; i++) {
		task_lock((struct task_struct *)both[i]);
		found[i] = both[i]->nsproxy ? both[i]->nsproxy->mnt_ns : NULL;
		task_unlock((struct task_struct *)both[i]);
	}
	return found[0] && found[0] != found[1];
}
