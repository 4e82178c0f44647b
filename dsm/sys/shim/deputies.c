// SPDX-License-Identifier: GPL-2.0
/*
 * Keeps PID 1 and the name services from acting for a confined zone's root. They decide by the uid that the kernel reports
 * for their client, so reporting another one makes their own checks apply, to every request that they will ever know. Also
 * shows Rust the requests on PID 1's socket for look-ups of users, and the PID files that PID 1 is about to trust.
 */
#include <linux/cred.h>
#include <linux/fdtable.h>
#include <linux/file.h>
#include <linux/highuid.h>
#include <linux/magic.h>
#include <linux/skbuff.h>
#include <net/af_unix.h>
#include <net/sock.h>

#include "shim.h"
#include "syscalls.h"

/* Newer kernels keep this in a private header. These are its first fields, which the engine checks before each change. */
#ifndef UNIXCB
#ifdef CONFIG_RANDSTRUCT
#error "with CONFIG_RANDSTRUCT, the module cannot find the credentials of an AF_UNIX datagram"
#endif
struct unix_skb_parms {
	struct pid *pid;
	kuid_t uid;
	kgid_t gid;
};
#define UNIXCB(skb) (*(struct unix_skb_parms *)&(skb)->cb)
#endif

/*
 * Replaces root's credentials in an AF_UNIX datagram from the running process. Without a pid, the datagram has no credentials
 * yet. An error drops it. Root's datagrams are always checked, because an unknown layout could show any uid.
 */
static int demote_datagram(const struct sock *sk, struct sk_buff *skb)
{
	struct unix_skb_parms *sender = &UNIXCB(skb);
	const bool claims_root = sender->pid && uid_eq(sender->uid, GLOBAL_ROOT_UID);
	int error;

	if (!(claims_root || uid_eq(current_uid(), GLOBAL_ROOT_UID)) || !dsm_demotes(sk, NULL))
		return 0;
	error = dsm_on_unix_credentials((unsigned long)sender->pid, __kuid_val(sender->uid), sender->gid.val);
	if (error || (sender->pid && !claims_root))
		return error;
	if (!sender->pid)
		sender->pid = get_pid(task_tgid(current));
	sender->uid = KUIDT_INIT(DEFAULT_OVERFLOWUID);
	sender->gid = KGIDT_INIT(DEFAULT_OVERFLOWGID);
	return 0;
}

/* A server is about to read the credentials of its peer. Root can connect as any user, so each is demoted. Sleeps. */
static int demote_peer(struct sock *sk)
{
	const struct cred *peer;
	struct cred *nobody;
	bool is_demoted;

	scoped_guard(spinlock, &sk->sk_peer_lock)
		peer = get_cred(sk->sk_peer_cred);
	is_demoted = peer && dsm_demotes(sk, peer);
	put_cred(peer);
	if (!is_demoted)
		return 0;
	/* Nothing acts with these. A server reads only their effective IDs and groups. */
	scoped_guard(rcu)
		dsm_sleeper_enter();
	nobody = prepare_creds();
	dsm_sleeper_leave();
	if (!nobody)
		return -ENOMEM;
	nobody->euid = KUIDT_INIT(DEFAULT_OVERFLOWUID);
	nobody->egid = KGIDT_INIT(DEFAULT_OVERFLOWGID);
	cap_clear(nobody->cap_effective);
	peer = nobody;
	scoped_guard(spinlock, &sk->sk_peer_lock)
		swap(sk->sk_peer_cred, peer);
	put_cred(peer);
	return 0;
}

int dsm_hook_socket_getsockopt(struct socket *sock, int level, int optname)
{
	if (level == SOL_SOCKET && optname == SO_PEERCRED && sock->sk && sock->sk->sk_family == AF_UNIX)
		return demote_peer(sock->sk);
	return dsm_on_getsockopt(sock, level, optname);
}

/*
 * PID 1 is about to read from an AF_UNIX socket. On a zone's connection for look-ups of users, it gets only what has been
 * checked: the first buffer of the queue, whole. The sender can still change the pages of a buffer that is not linear.
 */
static noinline int init_receives(struct sock *sk, struct msghdr *msg)
{
	const u32 zone = sk->sk_type == SOCK_STREAM ? dsm_userdb_client(sk) : 0;
	const struct sk_buff *skb;
	unsigned int len = 0;
	bool is_lookup = false;
	bool is_closed;

	if (!zone)
		return 0;
	unix_state_lock(sk);
	is_closed = sk->sk_shutdown & RCV_SHUTDOWN;
	unix_state_unlock(sk);
	scoped_guard(spinlock, &sk->sk_receive_queue.lock) {
		skb = skb_peek(&sk->sk_receive_queue);
		if (skb && !skb_is_nonlinear(skb) && skb->len <= iov_iter_count(&msg->msg_iter)) {
			len = skb->len;
			is_lookup = dsm_is_user_lookup(skb->data, len);
		}
	}
	/* A request could arrive between this hook and the read. systemd never blocks on a socket. */
	if (!skb)
		return is_closed ? 0 : -EAGAIN;
	/* After any other error, systemd would leave the client waiting. */
	if (!is_lookup)
		return dsm_on_manager_call(zone) ? -ECONNRESET : 0;
	iov_iter_truncate(&msg->msg_iter, len);
	return 0;
}

/*
 * systemd 252 and later load a PID file in the same steps. They walk its path with an fstat() of each directory, read the
 * file, and look at the process in /proc. Only if that is outside the unit do they call fstat() on the file, to see whether
 * root owns it. The module recognises that last call, and can refuse it.
 *
 * These are the last ordinary file that PID 1 has opened for reading, and the one after which it has looked into /proc. They
 * have no references, and are only compared.
 */
static const struct dentry *last_read, *last_read_before_proc;

static bool is_about_processes(const struct super_block *sb)
{
	return sb->s_flags & SB_NOUSER || sb->s_magic == PROC_SUPER_MAGIC || sb->s_magic == CGROUP_SUPER_MAGIC ||
	       sb->s_magic == CGROUP2_SUPER_MAGIC;
}

/* PID 1 opens a file. An overlay opens its layer's file too, with other credentials. */
int dsm_init_opens(const struct file *file)
{
	const struct dentry *dentry = file->f_path.dentry;
	const struct inode *inode = file_inode(file);

	if (inode->i_sb->s_magic == PROC_SUPER_MAGIC && READ_ONCE(last_read)) {
		WRITE_ONCE(last_read_before_proc, READ_ONCE(last_read));
		WRITE_ONCE(last_read, NULL);
	}
	if (is_about_processes(inode->i_sb) || file->f_mode & FMODE_WRITE || current_cred() != current_real_cred())
		return 0;
	if (S_ISREG(inode->i_mode))
		WRITE_ONCE(last_read, dentry);
	if (dentry == READ_ONCE(last_read_before_proc))
		WRITE_ONCE(last_read_before_proc, NULL);
	return S_ISFIFO(inode->i_mode) && !(file->f_flags & O_NONBLOCK) ? dsm_on_pid_file(dentry) : 0;
}

/* Before version 257, systemd closes the descriptor that it has read from, and keeps one with O_PATH. */
static int holds_after_reading(const void *dentry, struct file *file, unsigned int fd)
{
	return file->f_path.dentry == dentry && (file->f_mode & FMODE_PATH || READ_ONCE(file->f_pos));
}

static noinline int init_stats(const struct dentry *dentry)
{
	if (is_about_processes(dentry->d_sb))
		return 0;
	if (d_is_dir(dentry)) {
		WRITE_ONCE(last_read, NULL);
		WRITE_ONCE(last_read_before_proc, NULL);
	}
	if (dentry != READ_ONCE(last_read_before_proc) || !iterate_fd(current->files, 0, holds_after_reading, dentry))
		return 0;
	return dsm_on_pid_file(dentry);
}

int dsm_hook_inode_getattr(const struct path *path)
{
	return unlikely(is_global_init(current)) ? init_stats(path->dentry) : 0;
}

/* Whether the running system call opens a path as systemd opens a unit's program or an OpenFile=: for a handle alone. */
bool dsm_opens_handle(void)
{
	unsigned long arguments[6];

	if (dsm_native_call() != __NR_openat)
		return false;
	syscall_get_arguments(current, task_pt_regs(current), arguments);
	return ((int)arguments[2] & ~O_LARGEFILE) == (O_PATH | O_CLOEXEC);
}
