// SPDX-License-Identifier: GPL-2.0
/* Describes the running process, or a socket, for the records. Reads only; never sleeps. */
#include <linux/cred.h>
#include <linux/dcache.h>
#include <linux/file.h>
#include <linux/fs.h>
#include <linux/mm_types.h>
#include <linux/string.h>
#include <net/inet_sock.h>
#include <net/ipv6.h>

#include "inet.h"
#include "shim.h"

/* Enough for a unit in a user's slices. */
#define CGROUP_LEVELS 8

u32 dsm_acting_pid(void)
{
	return dsm_task_acts() ? task_tgid_nr(current) : 0;
}

/* Returns pid << 32 | real uid; 0 if no process acts. */
u64 dsm_acting_process(u64 *instance)
{
	if (!dsm_task_acts())
		return 0;
	/* The leader lives as long as any of its threads. */
	*instance = current->group_leader->start_time + current->self_exec_id;
	return (u64)task_tgid_nr(current) << 32 | __kuid_val(current_uid());
}

static void copy_program(u8 *to, size_t size)
{
	struct file *file;
	const char *path;
	size_t len = 0;

	if (!current->mm)
		return;
	scoped_guard(rcu)
		file = get_file_rcu(&current->mm->exe_file);
	if (!file)
		return;
	/* An exiting process has no root directory to resolve it in. */
	path = current->fs ? d_path(&file->f_path, (char *)to, size) : ERR_PTR(-ENOENT);
	fput(file);
	if (!IS_ERR(path)) {
		len = strlen(path);
		memmove(to, path, len);
	}
	memset(to + len, 0, size - len);
}

void dsm_describe_process(struct dsm_process_texts *texts)
{
	size_t len;

	if (!dsm_task_acts())
		return;
	strscpy_pad((char *)texts->comm, current->group_leader->comm, sizeof(texts->comm));
	copy_program(texts->program, sizeof(texts->program));
	len = dsm_cgroup_path(current, texts->cgroup, sizeof(texts->cgroup), CGROUP_LEVELS);
	memset(texts->cgroup + len, 0, sizeof(texts->cgroup) - len);
}

/* Unlike sock_i_ino() on 6.12, this neither takes a lock nor runs softirqs. sockfs frees its inodes by RCU. */
static u64 inode_of(const struct sock *sk)
{
	struct socket *socket;

	guard(rcu)();
	socket = READ_ONCE(sk->sk_socket);
	return socket ? SOCK_INODE(socket)->i_ino : 0;
}

/* Of a TCP, UDP or SCTP socket, in any context. The fields may be those of different moments. */
void dsm_describe_socket(const struct sock *sk, struct dsm_socket_info *info)
{
	struct in6_addr local, peer;

	ipv6_addr_set_v4mapped(READ_ONCE(sk->sk_rcv_saddr), &local);
	ipv6_addr_set_v4mapped(READ_ONCE(sk->sk_daddr), &peer);
#if IS_ENABLED(CONFIG_IPV6)
	if (sk->sk_family == AF_INET6) {
		local = sk->sk_v6_rcv_saddr;
		peer = sk->sk_v6_daddr;
	}
#endif
	dsm_words6(&local, info->local);
	dsm_words6(&peer, info->peer);
	info->inode = inode_of(sk);
	info->port = READ_ONCE(sk->sk_num);
	info->peer_port = be16_to_cpu(READ_ONCE(sk->sk_dport));
	info->tag = 0;
	info->protocol = dsm_is_sctp(sk) ? IPPROTO_SCTP : sk->sk_type == SOCK_STREAM ? IPPROTO_TCP : IPPROTO_UDP;
	info->state = READ_ONCE(sk->sk_state);
}
