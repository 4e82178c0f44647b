// SPDX-License-Identifier: GPL-2.0
/*
 * What Rust asks about sockets of this node: the name of an AF_UNIX socket, whether systemd listens on it, which socket
 * sent a packet over loopback, and whether a socket can change its zone. It can also shut a connection down. Never sleeps.
 */
#include <linux/pid.h>
#include <linux/sched.h>
#include <linux/skbuff.h>
#include <net/af_unix.h>
#include <net/inet6_hashtables.h>
#include <net/inet_hashtables.h>
#include <net/mptcp.h>
#include <net/net_namespace.h>
#include <net/rtnetlink.h>
#include <net/sock.h>
#include <net/tcp.h>
#include <net/udp.h>

#include "inet.h"
#include "probes.h"
#include "shim.h"

static_assert(DSM_UNIX_PATH == UNIX_PATH_MAX);

/*
 * Copies the name that an AF_UNIX socket, or the listener that it came from, is bound to; an abstract one begins with
 * '@'. Returns its length, 0 if it has none.
 */
size_t dsm_unix_name(const struct sock *sk, u8 *name)
{
	const struct unix_address *address;
	size_t len;

	if (sk->sk_family != AF_UNIX)
		return 0;
	/* Set once, and freed with the socket. */
	address = smp_load_acquire(&unix_sk(sk)->addr);
	if (!address)
		return 0;
	len = min_t(size_t, address->len - offsetof(struct sockaddr_un, sun_path), UNIX_PATH_MAX);
	memcpy(name, address->name->sun_path, len);
	if (name[0])
		return strnlen((const char *)name, len);
	name[0] = '@';
	return len;
}

/* The file that an AF_UNIX socket, or its listener, is bound to; NULL if it has none. Under RCU, which keeps the dentry. */
const struct dentry *dsm_unix_file(const struct sock *sk)
{
	return sk->sk_family == AF_UNIX ? READ_ONCE(unix_sk(sk)->path.dentry) : NULL;
}

/* Whether an AF_UNIX socket is connected to another one. The peer is only compared. */
bool dsm_unix_is_connected(const struct sock *sk, const struct sock *to)
{
	return sk->sk_family == AF_UNIX && READ_ONCE(unix_sk(sk)->peer) == to;
}

/* The other end of an AF_UNIX connection, with a reference; NULL if there is none. */
struct sock *dsm_unix_peer(const struct sock *csk)
{
	struct sock *sk = (struct sock *)csk;
	struct sock *peer;

	if (sk->sk_family != AF_UNIX || sk->sk_type == SOCK_DGRAM)
		return NULL;
	unix_state_lock(sk);
	peer = unix_sk(sk)->peer;
	if (peer)
		sock_hold(peer);
	unix_state_unlock(sk);
	return peer;
}

/* What shutdown(2) does to one end of an AF_UNIX stream. It needs no struct socket, which may be gone. */
void dsm_unix_shut_down(const struct sock *csk)
{
	struct sock *sk = (struct sock *)csk;

	if (sk->sk_family != AF_UNIX)
		return;
	unix_state_lock(sk);
	WRITE_ONCE(sk->sk_shutdown, SHUTDOWN_MASK);
	unix_state_unlock(sk);
	sk->sk_state_change(sk);
}

/* Whether PID 1 called listen() on this AF_UNIX listener, or on the one that this client has connected to. */
bool dsm_init_listens(const struct sock *sk)
{
	bool listens;

	rcu_read_lock();
	listens = READ_ONCE(sk->sk_peer_pid) == task_pid((struct task_struct *)dsm_init_task());
	rcu_read_unlock();
	return listens;
}

/* Whether it is a TCP listener, or a UDP socket that has a port and no peer. */
bool dsm_sock_is_server(const struct sock *sk)
{
	return dsm_is_mediated(sk) && READ_ONCE(sk->sk_num) &&
	       READ_ONCE(sk->sk_state) == (dsm_is_udp(sk) ? TCP_CLOSE : TCP_LISTEN);
}

bool dsm_sock_is_mptcp(const struct sock *sk)
{
	return sk->sk_protocol == IPPROTO_MPTCP;
}

/*
 * Whether a socket can be given to another zone. A connection cannot: its peer has accepted it as the present owner's.
 * Nor can an MPTCP socket, whose subflows have owners of their own.
 */
bool dsm_sock_movable(const struct sock *sk)
{
	if (dsm_sock_is_mptcp(sk) || sk->sk_family == AF_NETLINK)
		return false;
	return (sk->sk_type != SOCK_STREAM && sk->sk_type != SOCK_SEQPACKET) ||
	       (1 << READ_ONCE(sk->sk_state)) & (TCPF_LISTEN | TCPF_CLOSE);
}

/* Whether the kernel made a socket for its own use. MPTCP's subflows are a process's. */
bool dsm_sock_is_kernels(const struct sock *sk)
{
	return sk->sk_kern_sock && !(sk_is_tcp(sk) && sk_is_mptcp(sk));
}

/* The socket that a reply to this packet would go to, with a reference if it is one of TCP. */
static struct sock *reverse_lookup(const struct sock *sk, const struct sk_buff *skb)
{
	const __be16 *ports = (const __be16 *)skb_transport_header(skb);
	const bool tcp = sk->sk_protocol == IPPROTO_TCP;
	struct net *net = sock_net(sk);

	if (skb->protocol == htons(ETH_P_IP)) {
		const struct iphdr *ip = ip_hdr(skb);

		return tcp ? inet_lookup(DSM_TCP_TABLE(net), NULL, 0, ip->daddr, ports[1], ip->saddr, ports[0], 0) :
			     __udp4_lib_lookup(net, ip->daddr, ports[1], ip->saddr, ports[0], 0, 0, DSM_UDP_TABLE(net, NULL));
	}
#if IS_ENABLED(CONFIG_IPV6)
	if (skb->protocol == htons(ETH_P_IPV6)) {
		const struct ipv6hdr *ip = ipv6_hdr(skb);

		return tcp ? inet6_lookup(DSM_TCP_TABLE(net), NULL, 0, &ip->daddr, ports[1], &ip->saddr, ports[0], 0) :
			     __udp6_lib_lookup(net, &ip->daddr, ports[1], &ip->saddr, ports[0], 0, 0, DSM_UDP_TABLE(net, NULL));
	}
#endif
	return NULL;
}

/*
 * The address of the socket that sent a TCP or UDP packet over loopback; 0 if it came another way, or the socket is
 * gone. No reference is kept: it is only a key to the socket's state. Under rcu_read_lock.
 */
unsigned long dsm_local_sender(const struct sock *sk, const struct sk_buff *skb)
{
	const struct sock *sender;
	struct sock *found;

	if (skb->skb_iif != LOOPBACK_IFINDEX)
		return 0;
	found = reverse_lookup(sk, skb);
	if (!found || sk->sk_protocol != IPPROTO_TCP)
		return (unsigned long)found;
	sender = found->sk_state == TCP_NEW_SYN_RECV ? inet_reqsk(found)->rsk_listener : found;
	sock_gen_put(found);
	return (unsigned long)sender;
}

/* Whether the running process is writing this packet into a tun or tap device of a user's network namespace. Under RCU. */
bool dsm_is_from_users_tun(const struct sock *sk, const struct sk_buff *skb)
{
	const struct net_device *dev;

	if (sock_net(sk)->user_ns == &init_user_ns || !dsm_task_acts())
		return false;
	dev = dev_get_by_index_rcu(sock_net(sk), skb->skb_iif);
	return dev && dev->rtnl_link_ops && !strcmp(dev->rtnl_link_ops->kind, "tun");
}

/* Whether an IP socket outside the initial network namespace is bound to this IPv4 address, in host order. */
bool dsm_sock_bound_in_netns(const struct sock *sk, u32 address)
{
	return READ_ONCE(sk->sk_rcv_saddr) == htonl(address) && !net_eq(sock_net(sk), &init_net);
}
