// SPDX-License-Identifier: GPL-2.0
/*
 * Finds the mount that a system call is about to attach, move or detach, for hooks/files/mounting.rs. These hooks refuse
 * nothing. Whenever they cannot tell, they announce nothing, and the change affects every file.
 */
#include <linux/cred.h>
#include <linux/dcache.h>
#include <linux/magic.h>
#include <linux/mount.h>
#include <linux/namei.h>
#include <linux/sched/task.h>
#include <linux/seq_file.h>
#include <linux/slab.h>
#include <linux/string_helpers.h>

#include <uapi/linux/mount.h>

#include "inet.h"
#include "shim.h"

#define OPTIONS_SIZE SZ_32K

static bool has_paths_of_init(void)
{
	scoped_guard(rcu)
		if (dsm_has_other_mounts(current, dsm_init_task()))
			return false;
	return !dsm_has_other_root(current);
}

/*
 * Whether the running process is an administrator's; the kernel calls some hooks before it checks that. If so, the caller
 * owes dsm_sleeper_leave(). Other namespaces mount a lot, and hardly any of it reaches PID 1, so they count only `anywhere`.
 */
static bool may_announce(bool anywhere)
{
	bool may = cap_raised(current_cap(), CAP_SYS_ADMIN) && current_user_ns() == &init_user_ns;

	dsm_read_lock();
	may = may && !dsm_zone_for_files(current);
	if (may)
		dsm_sleeper_enter();
	dsm_read_unlock();
	if (!may || anywhere || has_paths_of_init())
		return may;
	dsm_sleeper_leave();
	return false;
}

/* Looks an overlay's upper layer up by its name in mountinfo, without waiting. `upper` stays empty if it has none. */
static int find_upper(struct dentry *root, struct path *upper)
{
	char *options __free(kfree) = kmalloc(OPTIONS_SIZE, GFP_KERNEL | __GFP_NOWARN);
	struct seq_file text = { .buf = options, .size = OPTIONS_SIZE };
	int error = -EAGAIN;
	char *name;

	if (!options || !has_paths_of_init() || root->d_sb->s_op->show_options(&text, root) || seq_has_overflowed(&text))
		return error;
	options[text.count] = '\0';
	name = strstr(options, ",upperdir=/");
	if (!name)
		return 0;
	name = strchr(name, '/');
	*strchrnul(name, ',') = '\0';
	string_unescape_inplace(name, UNESCAPE_OCTAL);
	/* A mount in any namespace makes the look-up fail. */
	for (unsigned int tries = 3; tries && error == -EAGAIN; tries--)
		error = kern_path(name, LOOKUP_FOLLOW | LOOKUP_CACHED, upper);
	return error;
}

static void announce(struct dentry *root)
{
	struct path upper = {};

	if (root->d_sb->s_magic == OVERLAYFS_SUPER_MAGIC && find_upper(root, &upper))
		return;
	dsm_on_mounting(root, upper.dentry);
	if (upper.dentry)
		path_put(&upper);
}

/* Notes the mount point that a mount leaves, if it has one, and the one that it gets. */
static void leaves(const struct path *from, const struct dentry *to)
{
	struct path point = *from;

	path_get(&point);
	dsm_on_mount_points(follow_up(&point) ? point.dentry : NULL, to);
	path_put(&point);
}

/* Announces a mount that takes all mounts below it along. The search for one visits the cached names below its root. */
static void announce_tree(const struct path *from)
{
	if (!path_has_submounts(from))
		announce(from->dentry);
}

/* For a new file system, dsm_hook_sb_kern_mount() follows. */
int dsm_hook_sb_mount(const char *source, const struct path *point, const char *type, unsigned long flags, void *data)
{
	struct path from;

	/* systemd moves each service's credentials in from another namespace. */
	if (!may_announce(flags & MS_MOVE))
		return 0;
	dsm_on_mount_points(NULL, point->dentry);
	/* The kernel tests the flags in this order. */
	if (flags & MS_REMOUNT || (!(flags & MS_BIND) && flags & (MS_SHARED | MS_PRIVATE | MS_SLAVE | MS_UNBINDABLE))) {
		dsm_on_mounting(NULL, NULL);
	} else if (flags & (MS_BIND | MS_MOVE) && source &&
		   !kern_path(source, LOOKUP_FOLLOW | (flags & MS_BIND ? LOOKUP_AUTOMOUNT : 0), &from)) {
		if (!(flags & MS_BIND))
			leaves(&from, point->dentry);
		if ((flags & (MS_BIND | MS_REC)) == MS_BIND)
			announce(from.dentry);
		else
			announce_tree(&from);
		path_put(&from);
	}
	dsm_sleeper_leave();
	return 0;
}

int dsm_hook_sb_kern_mount(const struct super_block *sb)
{
	if (sb->s_root && may_announce(false)) {
		announce(sb->s_root);
		dsm_sleeper_leave();
	}
	return 0;
}

int dsm_hook_sb_umount(struct vfsmount *mount, int flags)
{
	const struct path from = { .mnt = mount, .dentry = mount->mnt_root };

	if (!may_announce(false))
		return 0;
	if (!(flags & MNT_DETACH))
		dsm_mounts_before_unmount();
	leaves(&from, NULL);
	/* One that is not busy has no mounts below it. */
	if (may_umount(mount))
		announce(from.dentry);
	else if (flags & MNT_DETACH)
		announce_tree(&from);
	dsm_sleeper_leave();
	return 0;
}

int dsm_hook_move_mount(const struct path *from, const struct path *to)
{
	if (may_announce(false)) {
		leaves(from, to->dentry);
		announce_tree(from);
		dsm_sleeper_leave();
	}
	return 0;
}
