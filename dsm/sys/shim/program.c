// SPDX-License-Identifier: GPL-2.0
/*
 * Which program a process executes, by name and by path, and what it is sandboxed by. Reads only; whether that selects
 * it for a zone is decided in Rust.
 */
#include <linux/binfmts.h>
#include <linux/cred.h>
#include <linux/dcache.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/fs_struct.h>
#include <linux/kernel_read_file.h>
#include <linux/namei.h>
#include <linux/pid.h>
#include <linux/pid_namespace.h>
#include <linux/sched.h>
#include <linux/sched/task.h>
#include <linux/sizes.h>
#include <linux/string.h>
#include <linux/user_namespace.h>

#include "shim.h"

/* PID 1, which lives as long as the machine runs. */
const struct task_struct *dsm_init_task(void)
{
	return READ_ONCE(init_pid_ns.child_reaper);
}

/* The same with a reference, because an exec in one of its other threads replaces the task. */
const struct task_struct *dsm_get_init_task(void)
{
	guard(rcu)();
	return get_task_struct((struct task_struct *)dsm_init_task());
}

void dsm_put_task(const struct task_struct *task)
{
	put_task_struct((struct task_struct *)task);
}

/* The root directory of a task, with a reference; false if the task is exiting. */
bool dsm_get_root(const struct task_struct *task, struct path *root)
{
	bool found;

	task_lock((struct task_struct *)task);
	found = task->fs;
	if (found)
		get_fs_root(task->fs, root);
	task_unlock((struct task_struct *)task);
	return found;
}

static bool get_init_root(struct path *root)
{
	guard(rcu)();
	return dsm_get_root(dsm_init_task(), root);
}

/* Whether a directory is the root of PID 1, in whichever mount. Sleeps. */
bool dsm_is_init_root(const struct dentry *directory)
{
	struct path init;
	bool same;

	if (!get_init_root(&init))
		return false;
	same = directory == init.dentry;
	path_put(&init);
	return same;
}

/* Whether it runs under no_new_privs, which lets it add seccomp filters, or in a user namespace. */
bool dsm_is_sandboxed(void)
{
	return task_no_new_privs(current) || current_user_ns() != &init_user_ns;
}

/* A number that changes when it adds a seccomp filter or enters another user namespace; never all ones. */
u64 dsm_sandbox(void)
{
	u32 filters = 0;

#ifdef CONFIG_SECCOMP
	filters = atomic_read(&current->seccomp.filter_count);
#endif
	return (u64)filters << 32 | current_user_ns()->ns.inum;
}

/* The path that was passed to execve. */
const char *dsm_bprm_filename(const struct linux_binprm *bprm)
{
	return bprm->filename;
}

/* The path of its interpreter if that was a script; else NULL. */
const char *dsm_bprm_interpreter(const struct linux_binprm *bprm)
{
	return bprm->interp != bprm->filename ? bprm->interp : NULL;
}

/* Copies the name of the file that is loaded, which no symbolic link hides; returns its length. */
size_t dsm_bprm_name(const struct linux_binprm *bprm, u8 *name, size_t size)
{
	struct name_snapshot snapshot;
	size_t len;

	take_dentry_name_snapshot(&snapshot, file_dentry(bprm->file));
	len = min_t(size_t, snapshot.name.len, size);
	memcpy(name, snapshot.name.name, len);
	release_dentry_name_snapshot(&snapshot);
	return len;
}

/*
 * Resolves a path in PID 1's mount namespace. The caller may have reached the file by a bind mount, without the right
 * to search its directory; root may lack that right on NFS. So both are tried. Sleeps.
 */
static int lookup_in_init(const char *path, struct path *found)
{
	struct path root;
	int error;

	if (!get_init_root(&root))
		return -ESRCH;
	error = vfs_path_lookup(root.dentry, root.mnt, path, LOOKUP_FOLLOW, found);
	if (error == -EACCES) {
		const struct cred *caller = override_creds(rcu_access_pointer(init_task.cred));

		error = vfs_path_lookup(root.dentry, root.mnt, path, LOOKUP_FOLLOW, found);
		revert_creds(caller);
	}
	path_put(&root);
	return error;
}

/*
 * Whether a path, resolved in PID 1's mount namespace, leads to the file that is loaded or to the script that it
 * interprets: 1, 0, or a negative error if that is unknown. The kernel has closed a script by now, and the interpreter
 * opens it by name, as is done here. Sleeps.
 */
int dsm_bprm_is(const struct linux_binprm *bprm, const char *path)
{
	struct path wanted, script;
	int error = lookup_in_init(path, &wanted);
	bool same;

	if (error)
		return error == -ENOENT || error == -ENOTDIR ? 0 : error;
	same = d_inode(wanted.dentry) == file_inode(bprm->file);
	if (!same && dsm_bprm_interpreter(bprm) && !kern_path(bprm->filename, LOOKUP_FOLLOW, &script)) {
		same = d_inode(wanted.dentry) == d_inode(script.dentry);
		path_put(&script);
	}
	path_put(&wanted);
	return same;
}

/*
 * Reads a small regular file in PID 1's root directory, with the kernel's credentials. Returns its length or an errno;
 * the caller frees the data with dsm_cms_free(). Sleeps.
 */
ssize_t dsm_read_in_init(const char *path, void **data)
{
	const struct cred *caller;
	struct file *file;
	struct path root;
	ssize_t len;

	*data = NULL;
	if (!get_init_root(&root))
		return -ESRCH;
	caller = override_creds(rcu_access_pointer(init_task.cred));
	/* Opening a named pipe must not wait. */
	file = file_open_root(&root, path, O_RDONLY | O_NONBLOCK, 0);
	len = PTR_ERR_OR_ZERO(file);
	if (!len) {
		/* There is no kind for a signature, and IPE warns about READING_UNKNOWN. */
		len = kernel_read_file(file, 0, data, SZ_64K, NULL, READING_X509_CERTIFICATE);
		fput(file);
	}
	revert_creds(caller);
	path_put(&root);
	return len;
}
