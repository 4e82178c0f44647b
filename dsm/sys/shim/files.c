// SPDX-License-Identifier: GPL-2.0
/* Where a file is, what it is, and what an operation does to it. Also the hooks that every open and every inode pass. */
#include <linux/btrfs.h>
#include <linux/compat.h>
#include <linux/cred.h>
#include <linux/dcache.h>
#include <linux/delayed_call.h>
#include <linux/fs.h>
#include <linux/fs_struct.h>
#include <linux/fscrypt.h>
#include <linux/fsverity.h>
#include <linux/ipc.h>
#include <linux/magic.h>
#include <linux/sched/task.h>
#include <linux/seqlock.h>
#include <linux/unaligned.h>

#include <asm/unistd.h>
#include <asm/word-at-a-time.h>

#include "inet.h"
#include "probes.h"
#include "shim.h"
#include "syscalls.h"

#ifndef __LITTLE_ENDIAN
#error "a name's words are little-endian"
#endif

/* Directories that are followed up from a file. A user can nest more; such a file has no position. */
#define MAX_DEPTH 4096
/* No policy has so long a name, so a longer one may be cut to it. */
#define MAX_NAME 256U
/* That of ipc/mqueue.c. A queue is in a shared place even if its file system is not mounted. */
#define MQUEUE_MAGIC 0x19800202

static inline bool is_internal(const struct super_block *sb)
{
	return sb->s_flags & SB_NOUSER || sb->s_magic == PROC_SUPER_MAGIC;
}

/* Whether file rules never apply to it: it is a pipe, a socket, a memfd or the like, or in /proc. */
bool dsm_is_internal(const struct dentry *dentry)
{
	return is_internal(dentry->d_sb);
}

/* Drops the end of the path, to make room for more of its beginning. */
static noinline u64 *make_room(struct dsm_position *at, const u64 *first)
{
	return memmove(at->words + DSM_POSITION_WORDS / 2, first, sizeof(at->words) / 2);
}

/* The first bytes of a name, fewer than eight. A table is faster than bytemask_from_count(). */
static __always_inline u64 last_word(const unsigned char *name, unsigned int len)
{
	static const u64 masks[8] = { 0, 0xff, 0xffff, 0xffffff, 0xffffffff, 0xffffffffff, 0xffffffffffff, 0xffffffffffffff };

	return read_word_at_a_time(name) & masks[len];
}

/* Returns 0, -EAGAIN if anything was renamed since `renames` was read, or -ESTALE if the file has no position. */
static __always_inline int trace(const struct dentry *dentry, struct dsm_position *at, unsigned int renames)
{
	u64 *word = at->words + DSM_POSITION_WORDS;

	at->device = dentry->d_sb->s_dev;
	for (unsigned int depth = 0; depth < MAX_DEPTH; depth++) {
		const struct dentry *parent = READ_ONCE(dentry->d_parent);
		const unsigned char *name = READ_ONCE(dentry->d_name.name);
		unsigned int len = READ_ONCE(dentry->d_name.len);

		/* The length belongs to this name, and the names that were copied were whole. */
		if (read_seqretry(&rename_lock, renames))
			return -EAGAIN;
		if (parent == dentry) {
			at->first = word - at->words;
			return READ_ONCE(dentry->d_flags) & DCACHE_DISCONNECTED ? -ESTALE : 0;
		}
		if (unlikely(word <= at->words + MAX_NAME / 8))
			word = make_room(at, word);
		if (likely(len < 8)) {
			*--word = last_word(name, len);
		} else {
			size_t whole = min(len, MAX_NAME) / 8;

			*--word = last_word(name + 8 * whole, len < MAX_NAME ? len % 8 : 0);
			while (whole--)
				*--word = get_unaligned((const u64 *)name + whole);
		}
		dentry = parent;
	}
	return -ESTALE;
}

/* Finds the position of a file. It has none if it was opened by a handle, and the kernel does not know its directory. */
bool dsm_position(const struct dentry *dentry, struct dsm_position *at)
{
	bool is_locked = false;
	int error;

	while ((error = trace(dentry, at, read_seqbegin(&rename_lock))) == -EAGAIN && !is_locked) {
		read_seqlock_excl(&rename_lock);
		is_locked = true;
	}
	if (is_locked)
		read_sequnlock_excl(&rename_lock);
	return !error;
}

/* NULL for the root of a file system. */
const struct dentry *dsm_parent(const struct dentry *dentry)
{
	const struct dentry *parent = READ_ONCE(dentry->d_parent);

	return parent == dentry ? NULL : parent;
}

/* NULL while the file system is being unmounted. */
const struct dentry *dsm_file_system_root(const struct dentry *dentry)
{
	return READ_ONCE(dentry->d_sb->s_root);
}

/* The generation tells reused numbers apart, and the subvolumes of btrfs, which share their numbers. */
static u64 id_of(const struct inode *inode)
{
	return inode->i_ino ^ ((u64)inode->i_sb->s_dev << 32 | inode->i_generation) * GOLDEN_RATIO_64;
}

/* False if the dentry has no file. */
bool dsm_inode(const struct dentry *dentry, struct dsm_inode *out)
{
	const struct inode *inode = d_inode_rcu(dentry);
	const struct super_block *sb = dentry->d_sb;

	if (!inode)
		return false;
	*out = (struct dsm_inode){
		.id = id_of(inode),
		.magic = sb->s_magic,
		.device = sb->s_dev,
		.major = S_ISCHR(inode->i_mode) ? imajor(inode) : 0,
		.minor = iminor(inode),
		.user = __kuid_val(inode->i_uid),
		.mode = inode->i_mode,
		.is_local = dsm_is_trusted(sb) && sb->s_magic != AUTOFS_SUPER_MAGIC,
		.is_users = sb->s_user_ns != &init_user_ns,
	};
	return true;
}

const struct dentry *dsm_file_dentry(const struct file *file)
{
	return file->f_path.dentry;
}

/* The credentials that the running task acts with, if they are not its own. */
const struct cred *dsm_lent_cred(bool *is_kernels)
{
	const struct cred *cred = current_cred();

	*is_kernels = cred == rcu_access_pointer(init_task.cred);
	return cred == current_real_cred() ? NULL : cred;
}

/* NULL unless the running process is root, outside any user namespace. Under RCU, which keeps the dentry. */
const struct dentry *dsm_root_of_superuser(void)
{
	const bool is_root = dsm_is_root() && uid_eq(current_fsuid(), GLOBAL_ROOT_UID) && current_user_ns() == &init_user_ns;

	return is_root && current->fs ? READ_ONCE(current->fs->root.dentry) : NULL;
}

u32 dsm_acting_user(void)
{
	return __kuid_val(current_fsuid());
}

bool dsm_opens_by_handle(void)
{
	return unlikely(is_open_by_handle(syscall_get_nr(current, task_pt_regs(current))));
}

/* Whether the running system call neither opens nor changes the file that it looks up. */
bool dsm_only_looks_or_executes(void)
{
	switch (in_compat_syscall() ? 0 : dsm_system_call()) {
	case __NR_execve:
	case __NR_execveat:
	case __NR_faccessat:
	case __NR_faccessat2:
	case __NR_newfstatat:
	case __NR_readlinkat:
	case __NR_statfs:
	case __NR_statx:
#ifdef __NR_stat
	case __NR_access:
	case __NR_lstat:
	case __NR_readlink:
	case __NR_stat:
#endif
		return true;
	default:
		return false;
	}
}

static bool is_set_id(umode_t mode)
{
	return mode & S_ISUID || (mode & (S_ISGID | S_IXGRP)) == (S_ISGID | S_IXGRP);
}

/*
 * What is done through a descriptor that is open for writing was allowed when that was opened. The kernel forces the
 * removal of set-id bits, by itself or together with a truncation.
 */
u32 dsm_change_of_attributes(const struct dentry *dentry, const struct iattr *attr)
{
	const unsigned int valid = attr->ia_valid;

	if ((valid & (ATTR_FORCE | ATTR_SIZE)) == ATTR_FORCE || (valid & ATTR_FILE && attr->ia_file->f_mode & FMODE_WRITE))
		return DSM_CHANGE_NONE;
	if (valid & ATTR_MODE && d_is_reg(dentry) && is_set_id(attr->ia_mode))
		return DSM_CHANGE_SET_ID;
	return valid & (ATTR_MODE | ATTR_UID | ATTR_GID) ? DSM_CHANGE_ATTRIBUTES : DSM_CHANGE_CONTENT;
}

/* An ACL can add the group's permission to execute, which completes a set-group-ID program. */
u32 dsm_change_of_acl(const struct dentry *dentry)
{
	return d_is_reg(dentry) && d_inode(dentry)->i_mode & S_ISGID ? DSM_CHANGE_SET_ID : DSM_CHANGE_ATTRIBUTES;
}

/* These need no descriptor that is open for writing, and pass no other hook. */
u32 dsm_change_of_ioctl(const struct file *file, u32 command)
{
	if (!S_ISREG(file_inode(file)->i_mode) && !S_ISDIR(file_inode(file)->i_mode))
		return DSM_CHANGE_NONE;
	switch (command) {
	case BTRFS_IOC_SNAP_CREATE:
	case BTRFS_IOC_SNAP_CREATE_V2:
	case BTRFS_IOC_SNAP_DESTROY:
	case BTRFS_IOC_SNAP_DESTROY_V2:
		return DSM_CHANGE_SNAPSHOT;
	case BTRFS_IOC_SUBVOL_CREATE:
	case BTRFS_IOC_SUBVOL_CREATE_V2:
	case BTRFS_IOC_SUBVOL_SETFLAGS:
	case FS_IOC32_SETFLAGS:
	case FS_IOC32_SETVERSION:
	case FS_IOC_ENABLE_VERITY:
	case FS_IOC_FSSETXATTR:
	case FS_IOC_SETFLAGS:
	case FS_IOC_SETVERSION:
	case FS_IOC_SET_ENCRYPTION_POLICY:
		return DSM_CHANGE_ATTRIBUTES;
	default:
		return DSM_CHANGE_NONE;
	}
}

u32 dsm_ipc_user(const struct kern_ipc_perm *object)
{
	return __kuid_val(object->uid);
}

/* Copies the target of a symbolic link, and returns its length. The caller has a reference on the dentry. Sleeps. */
ssize_t dsm_read_link(const struct dentry *dentry, u8 *target, size_t size)
{
	DEFINE_DELAYED_CALL(done);
	const char *text = vfs_get_link((struct dentry *)dentry, &done);
	ssize_t len = IS_ERR_OR_NULL(text) ? -EINVAL : strscpy((char *)target, text, size);

	do_delayed_call(&done);
	return len;
}

static inline bool is_device(umode_t mode)
{
	return S_ISCHR(mode) || S_ISBLK(mode);
}

/* Whether the position alone shows that a zone may open an ordinary file. Under rcu_read_lock_sched. */
static noinline bool is_known_open(const struct file *file, u32 zone, bool writes)
{
	struct dsm_position at __uninitialized;

	return current_cred() == current_real_cred() && !dsm_opens_by_handle() &&
	       file_inode(file)->i_sb->s_magic != MQUEUE_MAGIC &&
	       !(writes && file_inode(file)->i_mode & (S_ISUID | S_ISGID)) &&
	       !trace(file->f_path.dentry, &at, raw_seqcount_begin(&rename_lock.seqcount)) &&
	       dsm_known_open(zone, &at, writes);
}

int dsm_hook_file_open(struct file *file)
{
	const bool writes = file->f_mode & FMODE_WRITE;
	bool known = true;
	u32 zone;

	rcu_read_lock_sched();
	/* The kernel's threads are in no zone. */
	zone = dsm_zone_for_files(current);
	if (zone)
		known = is_known_open(file, zone, writes);
	rcu_read_unlock_sched();
	/* System permissions apply to devices, and to the kernel's file systems, which have no disk. */
	if (likely(known) && !is_device(file_inode(file)->i_mode) && (!writes || file_inode(file)->i_sb->s_bdev))
		return 0;
	return dsm_on_open(file, known ? DSM_OPEN_KNOWN : writes ? DSM_OPEN_WRITE : DSM_OPEN_READ);
}

/* A FUSE server chooses its inodes' numbers, and so could pass one off as any other file. */
static bool has_no_id(const struct super_block *sb)
{
	return is_internal(sb) || sb->s_magic == FUSE_SUPER_MAGIC;
}

/* A file that is looked up, and not created, has a dentry that is not hashed yet. So has an unnamed one, without links. */
void dsm_hook_d_instantiate(struct dentry *dentry, struct inode *inode)
{
	if (has_no_id(dentry->d_sb) || !inode || (d_unhashed(dentry) && inode->i_nlink))
		return;
	dsm_on_created(dentry, id_of(inode), __kuid_val(inode->i_uid));
}

/* The kernel also frees the inode of a file that stays on its disk. */
void dsm_hook_inode_free_security(struct inode *inode)
{
	const struct super_block *sb = inode->i_sb;

	if (!has_no_id(sb) && (!inode->i_nlink || !(sb->s_flags & SB_ACTIVE)))
		dsm_on_gone(id_of(inode));
}

#ifdef DSM_HAVE_FILE_SETATTR
int dsm_hook_inode_file_setattr(struct dentry *dentry, struct file_kattr *attributes)
{
	return dsm_on_file_setattr(dentry);
}
#endif
