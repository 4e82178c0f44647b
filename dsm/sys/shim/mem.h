/* SPDX-License-Identifier: GPL-2.0 */
/*
 * Memory, locks, grace periods and counters for the state tables, and what Rust asks about the
 * running task. Everything here is safe in any context but NMI unless it says that it sleeps.
 */
#ifndef DSM_SYS_MEM_H
#define DSM_SYS_MEM_H

#include <linux/types.h>

struct cred;
struct dentry;
struct file;
struct fown_struct;
struct iattr;
struct linux_binprm;
struct path;
struct sock;
struct super_block;
struct task_struct;
struct user_namespace;

/* The counters that the C side advances itself; Rust's come after them (counters.rs). */
enum dsm_counter {
	DSM_COUNT_OUT_LABELLED,
	DSM_COUNT_OUT_INSERTED,
	DSM_COUNT_OUT_NO_ROOM,
	DSM_COUNT_OUT_DECEIVING,
	DSM_COUNT_FLOWS_ABORTED,
	DSM_COUNT_DATAGRAMS_WITHDRAWN,
	DSM_COUNT_REJECTED,
	DSM_COUNT_IN_LABELLED,
	DSM_COUNT_IN_BARE,
	DSM_COUNT_OUT_BARE,
	DSM_COUNT_CAPTURE_LOST,
	DSM_COUNT_OUT_HELD,
	DSM_COUNT_OUT_HOLD_FAILED,
	DSM_COUNT_IN_UNLABELLED,
	DSM_COUNT_DNS_LOST,
	DSM_COUNT_HOST_TIMEOUTS,
	DSM_COUNT_OUT_TAGGED,
	DSM_COUNT_C_END,
};
#define DSM_COUNTERS 88

/* See Size in dsm/sys/sync/size.rs. */
enum dsm_size {
	DSM_SIZE_FLOWS,		/* 0, so that its large table is all zeros */
	DSM_SIZE_TASKS,
	DSM_SIZE_SOCKETS,
	DSM_SIZE_OTHER_SOCKETS,
	DSM_SIZE_ASSOCIATIONS,
	DSM_SIZE_OTHERS,
	DSM_SIZES,
};

/* See Context in dsm/sys/sync/ptrmap.rs. */
enum dsm_context { DSM_PROCESS, DSM_ATOMIC, DSM_NOWAIT, DSM_REPLACEMENT };

/* The slab caches, by the size of their entries. */
#define DSM_TCP_CACHE 128
#define DSM_UDP_CACHE 256

/* mem.c */
int dsm_mem_init(void);	/* sleeps */
void dsm_mem_exit(void);	/* sleeps */
void dsm_size_add(u32 size, int entries);
u64 dsm_size_sum(u32 size);
u64 dsm_size_estimate(u32 size);
u64 dsm_sockets_estimate(void);
u64 dsm_id_next(void);
u64 dsm_id_highest(void);
void dsm_ids_skip(u64 highest);
void *dsm_alloc(size_t cache, size_t size, u32 context);
void dsm_free(size_t cache, void *p);
void dsm_free_rcu(void *p);	/* p starts with a struct rcu_head */
unsigned long dsm_lock(unsigned long *word);
void dsm_unlock(unsigned long *word, unsigned long flags);
void dsm_rcu_lock(void);
void dsm_rcu_unlock(void);
void dsm_synchronize(void);	/* sleeps */
void dsm_barrier(void);		/* sleeps */
void dsm_resched(void);		/* sleeps */
void dsm_count(u32 counter);
void dsm_count_many(u32 counter, u64 count);
u32 dsm_processor(void);
u64 dsm_count_sum(u32 counter);
u64 dsm_random(void);

/* Hooks that sleep are counted while they do. */
void dsm_sleeper_enter(void);
void dsm_sleeper_leave(void);
void dsm_sleepers_wait(void);	/* sleeps */

/* task.c */
const struct task_struct *dsm_current(void);
bool dsm_in_task(void);
int dsm_threads(const struct task_struct *task, u32 scid);
bool dsm_is_trusted(const struct super_block *sb);
int dsm_file_label(const struct file *file, bool on_nosuid, u8 *value, size_t size);
bool dsm_replaces_program(const struct dentry *new, const struct dentry *old);
int dsm_carry_label(struct dentry *new, struct dentry *old);	/* sleeps */
void dsm_bprm_secure(struct linux_binprm *bprm);
bool dsm_bprm_gains(const struct linux_binprm *bprm);
bool dsm_bprm_watched(const struct linux_binprm *bprm);
bool dsm_watched(const struct task_struct *task);
bool dsm_shares_memory(const struct task_struct *task);
bool dsm_hold(const struct task_struct *task);	/* sleeps */
void dsm_release(const struct task_struct *task);
bool dsm_measured(void);
bool dsm_holds_polled_ring(void);
void dsm_close_polled_rings(void);	/* sleeps */
void dsm_end_current(void);
bool dsm_may_label(void);
bool dsm_is_root(void);
void dsm_drop_core(void);
bool dsm_is_init(void);
const struct file *dsm_owned_file(const struct fown_struct *fown);
bool dsm_task_kernel(const struct task_struct *task);
const struct cred *dsm_bprm_cred(const struct linux_binprm *bprm);
const struct cred *dsm_task_cred(const struct task_struct *task);
bool dsm_cred_own(const struct cred *cred);
bool dsm_cred_lent(const struct cred *cred);
u32 dsm_system_call(void);
u32 dsm_native_call(void);
bool dsm_receives_many(void);
bool dsm_is_key_call(void);
int dsm_on_anonymous_file(const u8 *name, size_t len);

/* program.c */
const struct task_struct *dsm_init_task(void);
const struct task_struct *dsm_get_init_task(void);
void dsm_put_task(const struct task_struct *task);
bool dsm_get_root(const struct task_struct *task, struct path *root);
bool dsm_is_init_root(const struct dentry *directory);	/* sleeps */
bool dsm_is_sandboxed(void);
u64 dsm_sandbox(void);
const char *dsm_bprm_filename(const struct linux_binprm *bprm);
const char *dsm_bprm_interpreter(const struct linux_binprm *bprm);
size_t dsm_bprm_name(const struct linux_binprm *bprm, u8 *name, size_t size);
ssize_t dsm_read_in_init(const char *path, void **data);		/* sleeps */
int dsm_bprm_is(const struct linux_binprm *bprm, const char *path);	/* sleeps */

/* cgroup.c */
size_t dsm_sock_cgroup(const struct sock *sk, u8 *path, size_t size, u32 levels);
size_t dsm_cgroup_path(const struct task_struct *task, u8 *path, size_t size, u32 levels);
u32 dsm_real_user(void);
u32 dsm_new_user(const struct cred *new, const struct cred *old);
u32 dsm_task_user(const struct task_struct *task);

/* Constants that are internal to the kernel, and so may differ between its versions. */
struct dsm_numbers {
	u32 cap_noaudit;
	int perf_open;
	u32 ptrace_attach, ptrace_fscreds, ptrace_noaudit;
};

/* The running process's credentials. See Identity in engine/machine.rs. */
struct dsm_identity {
	u32 real_user, effective_user, file_user;
	bool has_dac_override, maps_root, in_initial_namespace;
};

/* A file that is being opened. */
struct dsm_file {
	const struct dentry *dentry;
	u32 major;
	u32 minor;
	bool is_block_device;
	bool is_char_device;
	bool reads;
	bool writes;
};

#define DSM_TOP_NAMES 4

/* system.c. Any context. */
bool dsm_is_initial_user_ns(const struct user_namespace *ns);
extern const struct dsm_numbers dsm_numbers;
const char *dsm_lockdown_name(u32 reason);
void dsm_call_arguments(unsigned long *arguments);	/* only in a system call */
bool dsm_is_unix_socket(u32 fd);			/* only in a system call */
void dsm_identity(struct dsm_identity *out);
void dsm_opened_file(const struct file *file, struct dsm_file *out);
u64 dsm_file_system(const struct dentry *dentry);
void dsm_top_names(const struct dentry *dentry, const char *name[DSM_TOP_NAMES]);
bool dsm_is_users_own_sysctl(const struct dentry *dentry);
bool dsm_is_past_sockets(const struct file *file);
bool dsm_is_users_tun(const struct file *file);
const struct task_struct *dsm_process_of_file(const struct file *file);

/* In entry/machine.rs. */
bool dsm_is_network_driver(const u8 *name, size_t len);

/* In entry/task.rs, called under rcu_read_lock for each thread of a process. */
int dsm_on_thread(const struct task_struct *thread, u32 scid);

#endif
