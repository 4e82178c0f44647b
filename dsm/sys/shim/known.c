// SPDX-License-Identifier: GPL-2.0
/*
 * The hooks that run for every arriving packet, and for every call that creates, connects, accepts, sends or receives. Each
 * first tries a fast path: it reads a few values that fit into registers, and a dsm_known_*() function in Rust looks for a
 * cached verdict that allows them. On a miss, the hook calls a dsm_on_*() function for the full check.
 */
#include <linux/compat.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/net.h>
#include <linux/netlink.h>
#include <linux/preempt.h>
#include <linux/rcupdate.h>
#include <linux/sched.h>
#include <linux/skbuff.h>
#include <linux/socket.h>
#include <linux/uio.h>
#include <net/af_unix.h>
#include <net/inet_sock.h>
#include <net/ip.h>
#include <net/ipv6.h>
#include <net/sock.h>
#include <net/tcp.h>
#include <net/udp.h>

#include "commands.h"
#include "count.h"
#include "inet.h"
#include "probes.h"
#include "shim.h"
#include "tag.h"

/* The low word of an IPv4 address as Address in the engine. */
#define MAPPED(address) (0xFFFFULL << 32 | ntohl(address))

int dsm_hook_socket_create(int family, int type, int protocol, int kern)
{
	bool known;

	if (kern || family == AF_UNIX)
		return 0;
	dsm_read_lock();
	known = dsm_task_acts() && dsm_known_create(family, type, protocol, current);
	dsm_read_unlock();
	return known ? 0 : dsm_on_create(family, type, protocol);
}

int dsm_hook_socket_post_create(struct socket *sock, int family, int type, int protocol, int kern)
{
	const struct sock *sk = sock->sk;
	bool known;

	if (unlikely(kern) || !sk || !dsm_task_acts() || !dsm_is_mediated(sk))
		return dsm_on_new_socket(sock, kern);
	dsm_read_lock();
	known = dsm_known_new_socket(sk, current, sk->sk_type == SOCK_STREAM);
	dsm_read_unlock();
	return known ? 0 : dsm_on_new_socket(sock, false);
}

static __always_inline bool connects(const struct sock *sk, const struct sockaddr *address, int addrlen)
{
	u64 words[2] = {};

	if (!dsm_is_mediated(sk) || sk->sk_state != TCP_CLOSE || inet_sk(sk)->inet_num || dsm_has_options(sk))
		return false;
	if (addrlen >= (int)sizeof(struct sockaddr_in) && address->sa_family == AF_INET)
		words[1] = MAPPED(((const struct sockaddr_in *)address)->sin_addr.s_addr);
	else if (addrlen >= SIN6_LEN_RFC2133 && address->sa_family == AF_INET6)
		dsm_words6(&((const struct sockaddr_in6 *)address)->sin6_addr, words);
	return dsm_known_connect(sk, current, sk->sk_type == SOCK_STREAM, words[0], words[1]);
}

int dsm_hook_socket_connect(struct socket *sock, struct sockaddr *address, int addrlen)
{
	bool known;

	dsm_read_lock();
	known = sock->sk && dsm_task_acts() && connects(sock->sk, address, addrlen);
	dsm_read_unlock();
	return known ? 0 : dsm_on_connect(sock, address, addrlen);
}

int dsm_hook_socket_accept(struct socket *sock, struct socket *newsock)
{
	const struct sock *sk = sock->sk;
	bool known;

	dsm_read_lock();
	known = sk && dsm_task_acts() && dsm_is_inet(sk) && dsm_known_accept(sk, current, READ_ONCE(inet_sk(sk)->inet_num));
	dsm_read_unlock();
	return known ? 0 : dsm_on_accept(sock);
}

static __always_inline bool sends4(const struct sock *sk, __be32 daddr, __be16 dport)
{
	return dsm_known_datagram(sk, current, READ_ONCE(inet_sk(sk)->inet_num), ntohs(dport), 0, MAPPED(daddr));
}

static __always_inline bool socket4_sends(const struct sock *sk, const struct msghdr *msg)
{
	const struct inet_sock *inet = inet_sk(sk);
	const struct sockaddr_in *to = msg->msg_name;

	if (!to)
		return inet->inet_dport && sends4(sk, inet->inet_daddr, inet->inet_dport);
	return msg->msg_namelen >= (int)sizeof(*to) && to->sin_family == AF_INET &&
	       sends4(sk, to->sin_addr.s_addr, to->sin_port);
}

static noinline bool socket6_sends(const struct sock *sk, const struct msghdr *msg)
{
#if IS_ENABLED(CONFIG_IPV6)
	const struct sockaddr_in6 *to = msg->msg_name;
	const struct in6_addr *daddr = &sk->sk_v6_daddr;
	__be16 dport = inet_sk(sk)->inet_dport;
	u64 words[2] __uninitialized;

	if (to) {
		if (msg->msg_namelen < SIN6_LEN_RFC2133 || to->sin6_family != AF_INET6)
			return false;
		daddr = &to->sin6_addr;
		dport = to->sin6_port;
	} else if (!dport) {
		return false;
	}
	dsm_words6(daddr, words);
	return dsm_known_datagram(sk, current, READ_ONCE(inet_sk(sk)->inet_num), ntohs(dport), words[0], words[1]);
#else
	return false;
#endif
}

/* Whether a datagram may go where it goes, and nothing has to be prepared for it. Never true of one to a group. */
static __always_inline bool sends(const struct sock *sk, const struct msghdr *msg, int size)
{
	if (!dsm_is_inet(sk) || dsm_is_corked(sk, msg) || sock_flag(sk, SOCK_BROADCAST))
		return false;
	/* Room for its label may have to be reserved, or given back. */
	if (unlikely(size > DSM_SMALL) && (size > DSM_FRAME || dsm_has_options(sk)))
		return false;
	return sk->sk_family == AF_INET ? socket4_sends(sk, msg) : socket6_sends(sk, msg);
}

int dsm_hook_socket_sendmsg(struct socket *sock, struct msghdr *msg, int size)
{
	const struct sock *sk = sock->sk;
	bool known = false;

	if (unlikely(!sk || !dsm_task_acts()))
		return dsm_on_sendmsg(sock, msg, size);
	dsm_read_lock();
	if (dsm_is_udp(sk))
		known = sends(sk, msg, size);
	else if (dsm_is_connected(sk) && !(msg->msg_flags & MSG_FASTOPEN))
		known = dsm_known_stream(sk, current, READ_ONCE(inet_sk(sk)->inet_num));
	else if (sk->sk_family == AF_UNIX)
		/* A datagram passes unix_may_send. */
		known = sk->sk_type == SOCK_DGRAM || dsm_known_local(sk, current, READ_ONCE(unix_sk(sk)->peer));
	else if (dsm_is_sctp(sk))
		known = dsm_known_sctp(sk, current);
	dsm_read_unlock();
	return likely(known) ? 0 : dsm_on_sendmsg(sock, msg, size);
}

static noinline bool sctp_receives(const struct sock *sk)
{
	bool known;

	dsm_read_lock();
	known = dsm_known_sctp(sk, current);
	dsm_read_unlock();
	return known;
}

static __always_inline bool receives(const struct socket *sock)
{
	const struct sock *sk = sock->sk;
	bool known;

	if (unlikely(!sk || !dsm_task_acts()))
		return false;
	/* AF_UNIX is checked at the sender. */
	if (!dsm_is_inet(sk))
		return sk->sk_family == AF_UNIX;
	dsm_read_lock();
	if (sk->sk_type == SOCK_STREAM)
		known = dsm_known_stream_receiver(sk, current, READ_ONCE(inet_sk(sk)->inet_num));
	else
		known = dsm_known_receiver(sk, current, READ_ONCE(inet_sk(sk)->inet_num));
	dsm_read_unlock();
	return likely(known) || (dsm_is_sctp(sk) && sctp_receives(sk));
}

/*
 * What is read of a socket's errors. One of ICMP's quotes whatever its sender wrote. Who may not have that gets
 * the error without what is quoted: the call then has room for nothing. Of the messages that one call asks for
 * only the first passes here, and time stamps may bring more along.
 */
static noinline int reads_errors(struct socket *sock, struct msghdr *msg)
{
	int verdict = receives(sock) ? 0 : dsm_on_recvmsg(sock, true);

	if (verdict || !sock->sk || !dsm_is_inet(sock->sk) || !dsm_sock_quotes(sock->sk))
		return verdict;
	verdict = dsm_on_errors(dsm_receives_many() || dsm_sock_stamps(sock->sk));
	if (verdict != DSM_ERRORS_BARE)
		return verdict;
	iov_iter_truncate(&msg->msg_iter, 0);
	return 0;
}

int dsm_hook_socket_recvmsg(struct socket *sock, struct msghdr *msg, int size, int flags)
{
	if (unlikely(flags & MSG_ERRQUEUE))
		return reads_errors(sock, msg);
	if (sock->sk && !dsm_is_inet(sock->sk) && sock->sk->sk_family == AF_UNIX && unlikely(is_global_init(current)))
		return init_receives(sock->sk, msg);
	return receives(sock) ? 0 : dsm_on_recvmsg(sock, false);
}

/*
 * On kernels with sendpage, splice and its like also write to a socket without its hook. They cork a datagram, whose size is
 * not known yet. Every call counts as one of them, except the two usual ones that are known to reach the hook.
 */
static noinline int splices_to(struct socket *sock)
{
	struct msghdr msg = { .msg_flags = MSG_MORE };
	const u32 call = dsm_system_call();

	if (!sock || (!in_compat_syscall() && (call == __NR_write || call == __NR_writev)))
		return 0;
	return dsm_hook_socket_sendmsg(sock, &msg, 0);
}

/* Splice and its like read a socket without socket_recvmsg. */
int dsm_hook_file_permission(struct file *file, int mask)
{
	const umode_t mode = file_inode(file)->i_mode;
	const struct socket *sock;

	/* A device's file that the driver makes itself has no type (anon_inode_getfile). */
	if ((S_ISCHR(mode) || !(mode & S_IFMT)) && unlikely(dsm_is_past_sockets(file)))
		return dsm_on_device(file);
	if (__is_defined(DSM_HAVE_SENDPAGE) && mask & MAY_WRITE && S_ISSOCK(mode))
		return splices_to(sock_from_file(file));
	if (!(mask & MAY_READ) || !S_ISSOCK(mode))
		return 0;
	sock = sock_from_file(file);
	return !sock || receives(sock) ? 0 : dsm_on_file_read(sock);
}

static noinline int any_arrives(struct sock *sk, struct sk_buff *skb)
{
	struct dsm_incoming in __uninitialized;

	if (dsm_is_sctp(sk)) {
		dsm_sctp_incoming(skb, &in);
		return dsm_on_sctp_arrival(sk, skb, &in);
	}
	if (dsm_skb_incoming(sk, skb, &in))
		return dsm_on_arrival(sk, skb, &in);
	if (dsm_skb_incoming_other(sk, skb, &in))
		return dsm_on_other_arrival(sk, skb, &in);
	if (sk->sk_family == AF_UNIX)
		return demote_datagram(sk, skb);
	/* What the kernel itself sends to a netlink socket has no port. */
	return sk->sk_family == AF_NETLINK && NETLINK_CB(skb).portid ? dsm_on_message(sk) : 0;
}

/* Most that are no datagram, and not known, are the labelled segments of a handshake. */
static noinline int other_arrives(struct sock *sk, struct sk_buff *skb)
{
	const bool ipv4 = skb->protocol == htons(ETH_P_IP);
	const int state = READ_ONCE(sk->sk_state);

	if (sk->sk_protocol != IPPROTO_TCP || !dsm_is_mediated(sk) ||
	    skb_network_header_len(skb) != (ipv4 ? sizeof(struct iphdr) + DSM_LABEL_LEN : sizeof(struct ipv6hdr) + DSM_HEADER_LEN))
		return any_arrives(sk, skb);
	if (ipv4 ? dsm_admit_segment4(sk, skb_network_header(skb), skb->len, state == TCP_LISTEN, state == TCP_SYN_RECV) :
		   dsm_admit_segment6(sk, skb_network_header(skb), skb->len, state == TCP_LISTEN, state == TCP_SYN_RECV))
		return 0;
	return any_arrives(sk, skb);
}

/* Whether a cached verdict allows a packet with a tag. Counts it. */
static __always_inline bool admits_tagged(const struct sock *sk, const struct sk_buff *skb, bool ipv4)
{
	const int state = READ_ONCE(sk->sk_state);

	if (skb_network_header_len(skb) != (ipv4 ? sizeof(struct iphdr) : sizeof(struct ipv6hdr)))
		return false;
	if (dsm_is_udp(sk)) {
		if (!(ipv4 ? dsm_tagged_datagram4 : dsm_tagged_datagram6)(sk, skb_network_header(skb), dsm_tag_of(skb), skb))
			return false;
		dsm_count_one(DSM_COUNT_IN_LABELLED);
		return true;
	}
	return sk->sk_protocol == IPPROTO_TCP && dsm_is_mediated(sk) &&
	       (ipv4 ? dsm_tagged_segment4 : dsm_tagged_segment6)(sk, skb_network_header(skb), dsm_tag_of(skb), skb->len,
								  state == TCP_LISTEN, state == TCP_SYN_RECV);
}

/* A tagged packet looks like one without a label, so no other fast path may see it. */
static noinline int tagged_arrives(struct sock *sk, struct sk_buff *skb)
{
	if (skb->protocol == htons(ETH_P_IP) ? admits_tagged(sk, skb, true) : admits_tagged(sk, skb, false))
		return 0;
	return any_arrives(sk, skb);
}

/*
 * Most packets are like one that the socket was let have before: a segment of its connection without
 * options of IP's, or a datagram with at most a label. Under rcu_read_lock, by the IP layer.
 */
static __always_inline int arrives(struct sock *sk, struct sk_buff *skb)
{
	if (dsm_is_tagged(sock_net(sk), skb))
		return tagged_arrives(sk, skb);
	if (dsm_is_udp(sk)) {
		switch (dsm_known_arrival(sk, skb_network_header(skb), skb_network_header_len(skb) + sizeof(struct udphdr), skb)) {
		case DSM_KNOWN_LABELLED:
			dsm_count_one(DSM_COUNT_IN_LABELLED);
			return 0;
		case DSM_KNOWN_OUTSIDE:
			dsm_count_one(DSM_COUNT_IN_UNLABELLED);
			return 0;
		}
		return any_arrives(sk, skb);
	}
	if (!dsm_is_connected(sk) || tcp_hdr(skb)->syn ||
	    skb_network_header_len(skb) != (skb->protocol == htons(ETH_P_IP) ?
					    sizeof(struct iphdr) : sizeof(struct ipv6hdr)) ||
	    !dsm_known_segment(sk))
		return other_arrives(sk, skb);
	return 0;
}

unsigned long dsm_taps __read_mostly;

/* TCP and UDP have the source port in the same place. */
static __always_inline bool is_from_dns(const struct sock *sk, const struct sk_buff *skb)
{
	return (dsm_is_udp(sk) || sk->sk_protocol == IPPROTO_TCP) && dsm_is_mediated(sk) && udp_hdr(skb)->source == htons(53);
}

void dsm_watch_plaintext(bool watch)
{
	assign_bit(DSM_TAP_PLAINTEXT, &dsm_taps, watch);
}

/* Whether another node's address has sent a packet outside the tunnel. No cached verdict may allow that one. */
static __always_inline bool bypasses_tunnel(const struct sock *sk, const struct sk_buff *skb)
{
	u64 words[2] = { 0, 0 };

	if (!dsm_is_inet(sk) || !(dsm_is_udp(sk) || sk->sk_protocol == IPPROTO_TCP) || !dsm_is_plaintext(sk, skb))
		return false;
	if (skb->protocol == htons(ETH_P_IP))
		words[1] = ntohl(ip_hdr(skb)->saddr);
	else
		dsm_words6(&ipv6_hdr(skb)->saddr, words);
	return dsm_is_peer_address(skb->protocol == htons(ETH_P_IP), words[0], words[1]);
}

static noinline int arrives_tapped(struct sock *sk, struct sk_buff *skb)
{
	const bool is_suspect = test_bit(DSM_TAP_PLAINTEXT, &dsm_taps) && bypasses_tunnel(sk, skb);
	const int verdict = is_suspect ? any_arrives(sk, skb) : arrives(sk, skb);

	if (!verdict && test_bit(DSM_TAP_CAPTURE, &dsm_taps))
		dsm_capture(sk, skb, false);
	if (!verdict && test_bit(DSM_TAP_DNS, &dsm_taps) && is_from_dns(sk, skb))
		dsm_hosts_copy(sk, skb);
	return verdict;
}

int dsm_hook_socket_sock_rcv_skb(struct sock *sk, struct sk_buff *skb)
{
	const unsigned long taps = READ_ONCE(dsm_taps);

	if (unlikely(taps) && (taps != 1UL << DSM_TAP_DNS || is_from_dns(sk, skb)))
		return arrives_tapped(sk, skb);
	return arrives(sk, skb);
}
