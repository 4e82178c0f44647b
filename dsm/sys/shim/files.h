/* SPDX-License-Identifier: GPL-2.0 */
/* What Rust sees of files, System V objects and mounts. engine/files decides what it means. */
#ifndef DSM_SYS_FILES_H
#define DSM_SYS_FILES_H

#include <linux/types.h>

struct cred;
struct dentry;
struct dsm_watch;
struct file;
struct iattr;
struct kern_ipc_perm;
struct linux_binprm;
struct task_struct;
struct vfsmount;
struct vm_area_struct;

/* Directories that are followed up from a file. A user can nest more; such a file has no position. */
#define DSM_MAX_DEPTH 4096

/* Twice what engine/files/path.rs needs. */
#define DSM_POSITION_WORDS 128

/*
 * A file's device, and its names from the root of its file system, as engine/files/path.rs encodes them. They are in
 * words[first..]. Of a long path, only the beginning is there.
 */
struct dsm_position {
	u32 device;
	u32 first;
	u64 words[DSM_POSITION_WORDS];
};

/* Is added to the device of a position on NFS, whose words begin with the server's name and the path on it. */
#define DSM_NFS_DEVICE 0xFFF00000U

/* The bits in which the id of an overlay's directory differs from that of another file with the same number. */
#define DSM_OVERLAY_FILE 0x6A09E667F3BCC909ULL

struct dsm_inode {
	u64 id;			/* the same while the file exists, also after the kernel has dropped it from its cache */
	u64 magic;
	u64 changed;		/* differs after its attributes or its name have changed */
	u32 device;		/* of its file system */
	u32 major;		/* of a character device, or 0 */
	u32 minor;
	u32 user;
	u32 mode;
	bool is_users;		/* the file system was mounted in a user namespace */
	bool is_kernels;	/* the file system has no storage behind it, or only memory */
	bool is_swap;
};

/* The file that a job may have to wait for. */
struct dsm_storage {
	u64 file;
	u32 device;
};

/* A reference to a file. */
struct dsm_path {
	struct vfsmount *mount;
	struct dentry *dentry;
	/* Whether unmounts wait for it. */
	bool is_counted;
};

/* A change of a file's attributes. See NewAttributes in engine/files/operation.rs. */
struct dsm_attributes {
	u32 old_mode, old_user, mode, user;
	bool sets_mode, sets_user, sets_group, sets_size, is_forced, is_by_writer;
};

/* A zone's open. See Open and OpenDetails in engine/files/open.rs. */
struct dsm_open {
	u64 magic;
	u32 mode;
	bool writes, has_disk, has_no_storage, is_swap, is_by_handle, has_lent_cred;
	struct dsm_position at;
};

/* files.c. Those that take a dentry need the RCU read lock, and accept one that RCU alone keeps. */
bool dsm_is_internal(const struct dentry *dentry);
bool dsm_position(const struct dentry *dentry, struct dsm_position *at);
u32 dsm_closed_levels(const struct dentry *dentry);
const struct dentry *dsm_parent(const struct dentry *dentry);
const struct dentry *dsm_file_system_root(const struct dentry *dentry);
bool dsm_inode(const struct dentry *dentry, struct dsm_inode *out);
bool dsm_is_local(const struct dentry *dentry);
bool dsm_has_marks(const struct dentry *dentry);
bool dsm_is_link(const struct dentry *dentry);
size_t dsm_name(const struct dentry *dentry, u8 *name, size_t size);
bool dsm_is_standard_stream(const struct dentry *dentry);
bool dsm_is_controlling_terminal(const struct dentry *dentry);
const struct dentry *dsm_own_root(void);
u64 dsm_call_signature(void);
u32 dsm_call_path(void);
const struct dentry *dsm_file_dentry(const struct file *file);
const struct cred *dsm_lent_cred(bool *is_kernels);
u32 dsm_acting_user(void);
bool dsm_opens_by_handle(void);
u32 dsm_file_mode(const struct file *file);
void dsm_attributes(const struct dentry *dentry, const struct iattr *attr, struct dsm_attributes *out);
u32 dsm_ipc_user(const struct kern_ipc_perm *object);
ssize_t dsm_read_link(const struct dentry *dentry, u8 *target, size_t size);	/* sleeps */

/* code.c */
const struct dentry *dsm_code_of_mmap(const struct file *file, unsigned long protection, unsigned long flags);
const struct dentry *dsm_code_of_mprotect(const struct vm_area_struct *area, unsigned long protection);
const struct dentry *dsm_code_of_exec(const struct linux_binprm *bprm);
int dsm_script_get(const struct linux_binprm *bprm, struct dsm_path *found);	/* sleeps */
bool dsm_is_read_only(const struct dentry *dentry);

/* deputies.c */
bool dsm_opens_handle(void);
int dsm_init_opens(const struct file *file);

/* system.c */
bool dsm_is_process_entry(const struct dentry *dentry, const char *entry);

/* marks.c */
int dsm_marks_init(void);
void dsm_marks_exit(void);
void dsm_mark_soon(const struct dentry *file, u64 id, u32 zone);
s64 dsm_read_mark(const struct dentry *file);

/* jobs.c. They sleep. */
#define DSM_JOB_IS_LATE 1
int dsm_jobs_init(void);
void dsm_jobs_exit(void);
int dsm_job_run(void *data, const struct dsm_storage *storage);

/* mounts.c. They sleep, except dsm_mounts_update_soon(). */
int dsm_mounts_init(void);
void dsm_mounts_exit(void);
void dsm_mounts_update_soon(void);
void dsm_mounts_before_unmount(void);
struct dsm_watch *dsm_mounts_open(const struct task_struct *task, bool watch, int *error);
struct dsm_watch *dsm_text_open(const struct task_struct *task, const char *name, int *error);
ssize_t dsm_mounts_read(struct dsm_watch *table, u8 *buffer, size_t size);
void dsm_mounts_close(struct dsm_watch *table);
int dsm_path_get(const struct task_struct *task, const char *name, bool cached, struct dsm_path *found);
void dsm_path_put(const struct dsm_path *path);
bool dsm_has_other_root(const struct task_struct *task);
bool dsm_has_other_mounts(const struct task_struct *task, const struct task_struct *other);

/* In dsm/entry/. The first three run under dsm_read_lock(). The zone is 0 where no file rule applies. */
u32 dsm_zone_for_files(const struct task_struct *task);
/* These two return the checks that are left for dsm_on_open(), or 0. If `traced` is NULL, the position is not set. */
u32 dsm_open_checks(u32 mode, bool writes, bool has_disk, bool is_init);
u32 dsm_zone_open_checks(u32 zone, struct dsm_open *open, const struct dentry *traced);
int dsm_on_open(const struct file *file, u32 checks);
int dsm_on_command(const struct file *file);
int dsm_on_pid_file(const struct dentry *file);
int dsm_on_file_setattr(const struct dentry *dentry);
void dsm_on_created(const struct dentry *dentry, u64 id, u32 user, u32 mode);
void dsm_on_marked(u64 id);
void dsm_on_gone(u64 id);
void dsm_on_unmounted(u32 device);
void dsm_on_mount_points(const struct dentry *old, const struct dentry *new);
void dsm_on_mounting(const struct dentry *root, const struct dentry *upper);
void dsm_on_mounts_changed(bool is_call);
void dsm_on_mounts_update(void);
void dsm_on_job(void *data);
void dsm_on_late_job(void *data);

#endif
