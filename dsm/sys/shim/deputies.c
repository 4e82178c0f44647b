// SPDX-License-Identifier: GPL-2.0
/*
 * Keeps PID 1 and the name services from acting for a confined zone's root. They decide by the uid that the kernel reports
 * for their client, so reporting another one makes their own checks apply, to every request that they will ever know.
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

/* Newer kernels keep this in a private header. These are its first fields, as the suite confinement checks. */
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

/* An AF_UNIX datagram is on its way from the running process to a socket. Until it has a pid, it has no credentials. */
static void demote_datagram(const struct sock *sk, struct sk_buff *skb)
{
	struct unix_skb_parms *sender = &UNIXCB(skb);

	if (!uid_eq(sender->pid ? sender->uid : current_uid(), GLOBAL_ROOT_UID) || !dsm_demotes(sk, NULL))
		return;
	if (!sender->pid)
		sender->pid = get_pid(task_tgid(current));
	sender->uid = KUIDT_INIT(DEFAULT_OVERFLOWUID);
	sender->gid = KGIDT_INIT(DEFAULT_OVERFLOWGID);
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

/* The last ordinary file that PID 1 has opened for reading. It has no reference, and is only compared. */
static const struct file *last_read;

static int take_last_read(const void *found, struct file *file, unsigned int fd)
{
	if (file != READ_ONCE(last_read))
		return 0;
	*(struct file **)found = get_file(file);
	return 1;
}

/*
 * PID 1 opens a file. systemd takes any process that root's PID file names as its service's, and later kills it. It first
 * checks in /proc that the process is alive, while it still has the PID file open.
 */
static noinline int init_opens(const struct file *file)
{
	struct file *source = NULL;
	int verdict = 0;

	if (file_inode(file)->i_sb->s_magic != PROC_SUPER_MAGIC) {
		if (file->f_mode & FMODE_WRITE)
			return 0;
		if (S_ISREG(file_inode(file)->i_mode))
			WRITE_ONCE(last_read, file);
		return S_ISFIFO(file_inode(file)->i_mode) && !(file->f_flags & O_NONBLOCK) ? dsm_on_main_process(NULL, file) : 0;
	}
	if (!READ_ONCE(last_read) || !current->files)
		return 0;
	iterate_fd(current->files, 0, take_last_read, &source);
	WRITE_ONCE(last_read, NULL);
	if (!source)
		return 0;
	if (S_ISREG(file_inode(source)->i_mode) && READ_ONCE(source->f_pos))
		verdict = dsm_on_main_process(file, source);
	fput(source);
	return verdict;
}
