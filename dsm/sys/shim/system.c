// SPDX-License-Identifier: GPL-2.0
/* Reads what the checks of system permissions need about processes and files. engine/machine.rs makes the decisions. */
#include <linux/capability.h>
#include <linux/cred.h>
#include <linux/fs.h>
#include <linux/kdev_t.h>
#include <linux/kstrtox.h>
#include <linux/miscdevice.h>
#include <linux/module.h>
#include <linux/nsproxy.h>
#include <linux/perf_event.h>
#include <linux/pid.h>
#include <linux/proc_fs.h>
#include <linux/ptrace.h>
#include <linux/rcupdate.h>
#include <linux/sched.h>
#include <linux/security.h>
#include <linux/socket.h>
#include <linux/uidgid.h>
#include <linux/user_namespace.h>
#include <net/net_namespace.h>
#include <net/sock.h>

#include <asm/syscall.h>

#include "shim.h"

bool dsm_is_initial_user_ns(const struct user_namespace *ns)
{
	return ns == &init_user_ns;
}

const struct dsm_numbers dsm_numbers = {
	.cap_noaudit = CAP_OPT_NOAUDIT,
	.perf_open = PERF_SECURITY_OPEN,
	.ptrace_attach = PTRACE_MODE_ATTACH,
	.ptrace_fscreds = PTRACE_MODE_FSCREDS,
	.ptrace_noaudit = PTRACE_MODE_NOAUDIT,
};

#define REASON(name) [LOCKDOWN_##name] = #name

/* The name of a lockdown reason, whose number differs between kernels. NULL for a reason that is not listed here. */
const char *dsm_lockdown_name(u32 reason)
{
	static const char *const names[] = {
		REASON(ACPI_TABLES), REASON(BPF_READ_KERNEL), REASON(BPF_WRITE_USER), REASON(DEBUGFS), REASON(DEV_MEM),
		REASON(EFI_TEST), REASON(HIBERNATION), REASON(IOPORT), REASON(KCORE), REASON(KEXEC), REASON(KPROBES),
		REASON(MMIOTRACE), REASON(MODULE_PARAMETERS), REASON(MODULE_SIGNATURE), REASON(MSR), REASON(PCI_ACCESS),
		REASON(PCMCIA_CIS), REASON(PERF), REASON(TIOCSSERIAL), REASON(TRACEFS), REASON(XFRM_SECRET),
	};

	return reason < ARRAY_SIZE(names) ? names[reason] : NULL;
}

/* Copies the six arguments of the running system call. */
void dsm_call_arguments(unsigned long *arguments)
{
	syscall_get_arguments(current, task_pt_regs(current), arguments);
}

/* Whether a descriptor of the running process is an AF_UNIX socket. */
bool dsm_is_unix_socket(u32 fd)
{
	struct file *file = current->files ? fget(fd) : NULL;
	const struct socket *sock = file ? sock_from_file(file) : NULL;
	const bool is_unix = sock && sock->sk && sock->sk->sk_family == AF_UNIX;

	if (file)
		fput(file);
	return is_unix;
}

/* Finds the first names of a file's path within its file system. Missing names are empty. Under rcu_read_lock. */
void dsm_top_names(const struct dentry *dentry, const char *name[DSM_TOP_NAMES])
{
	unsigned int depth, i;

	for (i = 0; i < DSM_TOP_NAMES; i++)
		name[i] = "";
	for (depth = 0; depth < 64 && !IS_ROOT(dentry); depth++) {
		for (i = DSM_TOP_NAMES - 1; i > 0; i--)
			name[i] = name[i - 1];
		name[0] = (const char *)dentry->d_name.name;
		dentry = READ_ONCE(dentry->d_parent);
	}
}

/* Whether the running process's network namespace belongs to a user namespace other than the initial one. */
static bool in_network_of_a_user(void)
{
	return current->nsproxy && current->nsproxy->net_ns->user_ns != &init_user_ns;
}

/*
 * Whether a lookup by the running process would find this sysctl. A lookup finds those of the process's own network
 * namespace, but an O_PATH descriptor can still lead to one of an earlier namespace.
 */
static bool is_seen(const struct dentry *dentry)
{
	const struct qstr *name = &dentry->d_name;

	return dentry->d_op && dentry->d_op->d_compare &&
	       !dentry->d_op->d_compare(dentry, name->len, (const char *)name->name, name);
}

/* Whether a sysctl belongs to the running process's network namespace, and a user has created that. Under rcu_read_lock. */
bool dsm_is_users_own_sysctl(const struct dentry *dentry)
{
	return in_network_of_a_user() && is_seen(dentry);
}

/*
 * The process whose directory in /proc contains a file, or NULL if it has exited. The pointer is valid while the caller
 * holds the RCU read lock.
 */
const struct task_struct *dsm_process_of_file(const struct file *file)
{
	const struct dentry *dentry = file->f_path.dentry;
	const struct task_struct *task = NULL;
	const char *name[DSM_TOP_NAMES];
	int number;

	rcu_read_lock();
	dsm_top_names(dentry, name);
	if (!kstrtoint(name[0], 10, &number))
		task = pid_task(find_pid_ns(number, proc_pid_ns(dentry->d_sb)), PIDTYPE_PID);
	rcu_read_unlock();
	return task;
}

/* Whether a file in /proc is this entry of a process's or a thread's directory, or is below it. Under rcu_read_lock. */
bool dsm_is_process_entry(const struct dentry *dentry, const char *entry)
{
	const char *name[DSM_TOP_NAMES];

	dsm_top_names(dentry, name);
	return !strcmp(name[strcmp(name[1], "task") ? 1 : 3], entry);
}

/* No kernel header defines it. */
#define DSM_PPP_MAJOR 108

static bool is_tun(const struct inode *inode)
{
	return S_ISCHR(inode->i_mode) && inode->i_rdev == MKDEV(MISC_MAJOR, TUN_MINOR);
}

/*
 * Whether a file is an open device that reaches other machines without sockets. Of built-in drivers, it knows only those that
 * Ubuntu builds in.
 */
bool dsm_is_past_sockets(const struct file *file)
{
	const struct module *owner = file->f_op->owner;
	const struct inode *inode = file_inode(file);

	if (IS_BUILTIN(CONFIG_TUN) && is_tun(inode))
		return true;
	if (IS_BUILTIN(CONFIG_PPP) && S_ISCHR(inode->i_mode) && MAJOR(inode->i_rdev) == DSM_PPP_MAJOR)
		return true;
	return unlikely(owner) && dsm_is_network_driver((const u8 *)owner->name, strlen(owner->name));
}

/* Whether such a device is /dev/net/tun, opened in a user namespace. For NULL, whether the running process is in one. */
bool dsm_is_users_tun(const struct file *file)
{
	if (!file)
		return current_user_ns() != &init_user_ns;
	return file->f_cred->user_ns != &init_user_ns && is_tun(file_inode(file));
}

void dsm_identity(struct dsm_identity *out)
{
	*out = (struct dsm_identity){
		.real_user = __kuid_val(current_uid()),
		.effective_user = __kuid_val(current_euid()),
		.file_user = __kuid_val(current_fsuid()),
		.has_dac_override = cap_raised(current_cred()->cap_effective, CAP_DAC_OVERRIDE),
		.maps_root = kuid_has_mapping(current_user_ns(), GLOBAL_ROOT_UID),
		.in_initial_namespace = current_user_ns() == &init_user_ns,
	};
}

void dsm_opened_file(const struct file *file, struct dsm_file *out)
{
	const struct inode *inode = file_inode(file);

	*out = (struct dsm_file){
		.dentry = DSM_OPENED(file),
		.major = imajor(inode),
		.minor = iminor(inode),
		.is_block_device = S_ISBLK(inode->i_mode),
		.is_char_device = S_ISCHR(inode->i_mode),
		.reads = file->f_mode & FMODE_READ,
		.writes = file->f_mode & FMODE_WRITE,
	};
}

u64 dsm_file_system(const struct dentry *dentry)
{
	return dentry->d_sb->s_magic;
}
