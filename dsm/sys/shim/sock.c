// SPDX-License-Identifier: GPL-2.0
/* Reads sockets, requests and the arguments of socket calls for Rust. */
#include <linux/fs.h>
#include <linux/net.h>
#include <net/inet_sock.h>
#include <net/ip.h>
#include <net/ipv6.h>
#include <net/mptcp.h>
#include <net/request_sock.h>
#include <net/route.h>
#include <net/sock.h>
#include <net/tcp.h>
#include <net/udp.h>

#include "inet.h"
#include "shim.h"

/* A whole of TCP connections: its parts send and receive, the processes see only it. */
static bool mptcp(const struct sock *sk)
{
	return sk->sk_protocol == IPPROTO_MPTCP;
}

/* An ICMP socket without privilege: the kernel makes its packets. */
bool dsm_is_ping(const struct sock *sk)
{
	return sk->sk_family == AF_INET && sk->sk_type == SOCK_DGRAM &&
	       sk->sk_protocol == IPPROTO_ICMP;
}

/* A process' socket of raw IPv4 packets. */
static bool raw(const struct sock *sk)
{
	return sk->sk_family == AF_INET && sk->sk_type == SOCK_RAW && !sk->sk_kern_sock;
}

/* Either of these two: what else than TCP and UDP has its packets labelled and checked. */
bool dsm_is_raw(const struct sock *sk)
{
	return raw(sk) || dsm_is_ping(sk);
}

/* The socket that a file is; NULL if it is none. */
struct socket *dsm_file_socket(struct file *file)
{
	return S_ISSOCK(file_inode(file)->i_mode) ? sock_from_file(file) : NULL;
}

/* The socket of a system call, of whatever kind. */
const struct sock *dsm_sock(const struct socket *socket)
{
	return socket->sk;
}

/* Made with the permission for what cannot be labelled or checked. */
bool dsm_sock_unmediated(const struct socket *socket)
{
	const struct sock *sk = socket->sk;

	return sk && !sk->sk_kern_sock && sk->sk_family != AF_UNIX &&
	       sk->sk_family != AF_NETLINK && sk->sk_family != AF_ALG && !dsm_is_mediated(sk) &&
	       !dsm_is_ping(sk);
}

/* Its family, type and protocol, as socket() takes them. */
void dsm_sock_arguments(const struct sock *sk, int *arguments)
{
	arguments[0] = sk->sk_family;
	arguments[1] = sk->sk_type;
	/* A packet socket keeps its protocol to itself. Any that a zone owns has passed socket_create. */
	arguments[2] = sk->sk_family == AF_PACKET ? (__force u16)htons(ETH_P_ARP) : sk->sk_protocol;
}

/* Whether the errors that a socket of IP's keeps may be such as quote what somebody else wrote. */
bool dsm_sock_quotes(const struct sock *sk)
{
	return inet_test_bit(RECVERR, sk) || inet6_test_bit(RECVERR6, sk);
}

/*
 * Whether it tells when packets came and left. Beside that, the kernel may take an error's text for figures of
 * a connection (SCM_TIMESTAMPING_OPT_STATS): what tells the two apart is not set in those of ICMP's.
 */
bool dsm_sock_stamps(const struct sock *sk)
{
	return READ_ONCE(sk->sk_tsflags) & (SOF_TIMESTAMPING_SOFTWARE | SOF_TIMESTAMPING_RAW_HARDWARE);
}

/* Whether a process' socket is one for ICMP's questions and answers. */
bool dsm_sock_pings(const struct socket *socket)
{
	return socket->sk && dsm_is_ping(socket->sk);
}

bool dsm_sock_mediated(const struct sock *sk)
{
	return dsm_is_mediated(sk);
}

void dsm_sock_source6(const struct sock *sk, u8 *address)
{
	memset(address, 0, 16);
#if IS_ENABLED(CONFIG_IPV6)
	if (sk->sk_family == AF_INET6)
		memcpy(address, &inet6_sk(sk)->saddr, 16);
#endif
}

/*
 * Where what is sent to an address goes: to none means to this node, as the socket itself is addressed there
 * (ip_route_output_key_hash_rcu).
 */
static u32 to_address(const struct sock *sk, __be32 daddr)
{
	return be32_to_cpu(daddr ?: inet_sk(sk)->inet_saddr) ?: INADDR_LOOPBACK;
}

static void destination(const struct sockaddr *address, int addrlen, struct dsm_sock *view)
{
	const struct sockaddr_in *in = (const struct sockaddr_in *)address;
	const struct sockaddr_in6 *in6 = (const struct sockaddr_in6 *)address;

	if (addrlen < (int)sizeof(*in))
		return;
	if (address->sa_family == AF_INET ||
	    (address->sa_family == AF_UNSPEC && view->sk->sk_family == AF_INET)) {
		view->destination = DSM_DEST_IPV4;
		view->daddr = to_address(view->sk, in->sin_addr.s_addr);
		view->dport = be16_to_cpu(in->sin_port);
	} else if (address->sa_family == AF_INET6 && addrlen >= SIN6_LEN_RFC2133) {
		view->dport = be16_to_cpu(in6->sin6_port);
		if (ipv6_addr_v4mapped(&in6->sin6_addr)) {
			view->destination = DSM_DEST_IPV4;
			view->daddr = to_address(view->sk, in6->sin6_addr.s6_addr32[3]);
		} else {
			view->destination = DSM_DEST_IPV6;
			dsm_words6(ipv6_addr_any(&in6->sin6_addr) ? &in6addr_loopback :
								    &in6->sin6_addr,
				   view->daddr6);
			view->group = ipv6_addr_is_multicast(&in6->sin6_addr);
		}
	}
}

/* Whether a call goes to many: not before the socket says so can it be to a subnet's broadcast. */
static bool call_to_group(const struct sock *sk, const struct dsm_sock *view)
{
	__be32 daddr = cpu_to_be32(view->daddr);

	if (view->destination != DSM_DEST_IPV4)
		return false;
	return ipv4_is_multicast(daddr) || ipv4_is_lbcast(daddr) ||
	       (sock_flag(sk, SOCK_BROADCAST) &&
		inet_addr_type(sock_net(sk), daddr) == RTN_BROADCAST);
}

/*
 * Whether the kernel refuses a datagram that exceeds the MTU, instead of fragmenting it. Its sender knows nothing of the
 * label, so reserved room would make the kernel refuse datagrams of the size that IP_MTU allows.
 */
static bool is_strict(const struct sock *sk, const struct msghdr *msg)
{
	struct cmsghdr *cmsg;

	if (data_race(inet_sk(sk)->pmtudisc >= IP_PMTUDISC_DO) || READ_ONCE(udp_sk(sk)->gso_size))
		return true;
	if (sk->sk_family == AF_INET6 &&
	    (data_race(inet6_sk(sk)->pmtudisc >= IPV6_PMTUDISC_DO) || inet6_test_bit(DONTFRAG, sk)))
		return true;
	if (likely(!msg->msg_controllen) || msg->msg_control_is_user)
		return false;
	for_each_cmsghdr(cmsg, (struct msghdr *)msg) {
		if (!CMSG_OK(msg, cmsg))
			break;
		if (cmsg->cmsg_level == SOL_UDP || (cmsg->cmsg_level == SOL_IPV6 && cmsg->cmsg_type == IPV6_DONTFRAG))
			return true;
	}
	return false;
}

/*
 * The socket, and where a message or connection of it goes: to the message's or the given
 * address, otherwise to the peer. False if the socket is none that the module mediates. Under
 * rcu_read_lock.
 */
bool dsm_sock_of(const struct socket *socket, const struct msghdr *msg, int size,
		 const struct sockaddr *address, int addrlen, struct dsm_sock *view)
{
	const struct sock *sk = socket->sk;
	const struct inet_sock *inet;

	if (!sk || !dsm_is_mediated(sk))
		return false;
	inet = inet_sk(sk);
	view->sk = sk;
	view->protocol = mptcp(sk) ? IPPROTO_TCP : sk->sk_protocol;
	view->saddr = be32_to_cpu(inet->inet_saddr);
	view->sport = READ_ONCE(inet->inet_num);
	view->daddr = 0;
	view->dport = 0;
	view->destination = DSM_DEST_NONE;
	view->opening = false;
	view->group = false;
	view->unspec = !msg && address && addrlen >= (int)sizeof(address->sa_family) &&
		       address->sa_family == AF_UNSPEC;
	view->closed = sk->sk_state == TCP_CLOSE;
	view->unconnected = view->closed || sk->sk_state == TCP_SYN_SENT;
	view->reserved = unlikely(dsm_has_options(sk)) ? dsm_reserved(sk) : 0;
	/* An MPTCP socket sends nothing itself. */
	view->stream = sk->sk_protocol == IPPROTO_TCP;
	if (view->stream)
		size += (int)(READ_ONCE(tcp_sk(sk)->write_seq) - READ_ONCE(tcp_sk(sk)->snd_una));
	view->large = false;
	view->strict = false;
	if (view->stream) {
		view->large = size > DSM_SMALL || (msg && msg->msg_flags & MSG_MORE);
	} else if (msg && !mptcp(sk) && (size > DSM_SMALL || dsm_is_corked(sk, msg))) {
		view->strict = is_strict(sk, msg);
		view->large = !view->strict && (size > DSM_FRAME || dsm_is_corked(sk, msg));
	}
	if (msg && msg->msg_name) {
		address = msg->msg_name;
		addrlen = msg->msg_namelen;
		/* Whatever the state says: another thread may disconnect the socket behind this. */
		view->opening = view->protocol == IPPROTO_TCP && (msg->msg_flags & MSG_FASTOPEN);
		if (view->protocol == IPPROTO_TCP && !view->opening)
			address = NULL;
		/* To IPv6, an address of no family is none: the datagram goes to the peer. */
		if (sk->sk_family == AF_INET6 && view->protocol == IPPROTO_UDP &&
		    addrlen >= (int)sizeof(sa_family_t) && address->sa_family == AF_UNSPEC)
			address = NULL;
	}
	if (address)
		destination(address, addrlen, view);
	/* A message to an address of no family goes to the peer (udpv6_sendmsg). */
	if (view->destination == DSM_DEST_NONE && (msg || !address) && inet->inet_dport) {
		view->dport = be16_to_cpu(inet->inet_dport);
		view->destination = DSM_DEST_IPV4;
		view->daddr = be32_to_cpu(inet->inet_daddr);
#if IS_ENABLED(CONFIG_IPV6)
		if (dsm_is_over_ipv6(sk)) {
			view->destination = DSM_DEST_IPV6;
			dsm_words6(&sk->sk_v6_daddr, view->daddr6);
			view->group = ipv6_addr_is_multicast(&sk->sk_v6_daddr);
		}
#endif
	}
	if (view->protocol == IPPROTO_UDP && call_to_group(sk, view))
		view->group = true;
	return true;
}

/* A request's addresses and ports, as its peer's packets have them. Returns whether they are of IPv4. */
bool dsm_request_tuple(const struct request_sock *req, struct dsm_tuple *tuple)
{
	const struct inet_request_sock *ireq = inet_rsk(req);

	tuple->ports = (u32)ntohs(ireq->ir_rmt_port) << 16 | ireq->ir_num;
#if IS_ENABLED(CONFIG_IPV6)
	if (req->rsk_ops->family == AF_INET6) {
		dsm_words6(&ireq->ir_v6_rmt_addr, tuple->saddr);
		dsm_words6(&ireq->ir_v6_loc_addr, tuple->daddr);
		return false;
	}
#endif
	dsm_words4(ireq->ir_rmt_addr, tuple->saddr);
	dsm_words4(ireq->ir_loc_addr, tuple->daddr);
	return true;
}

bool dsm_sock_is_sctp(const struct sock *sk)
{
	return dsm_is_sctp(sk);
}

bool dsm_sock_is_stream(const struct sock *sk)
{
	return sk->sk_type == SOCK_STREAM;
}

u16 dsm_sock_port(const struct sock *sk)
{
	return sk->sk_num;
}

/*
 * Whether a connection is, or is offered as, a part of another socket: its processes see only that. The whole is
 * cloned through the same hook, and is too short for the field that says so of a TCP socket.
 */
bool dsm_is_part(const struct sock *child)
{
	return !mptcp(child) && sk_is_mptcp(child);
}

/* A reference on a socket that may be on its way to be freed; NULL if it is. */
struct sock *dsm_sock_get(const struct sock *csk)
{
	struct sock *sk = (struct sock *)csk;

	return refcount_inc_not_zero(&sk->sk_refcnt) ? sk : NULL;
}

void dsm_sock_put(struct sock *sk)
{
	sock_put(sk);
}

/*
 * Where there is no memory, or no room, for the state of a clone, that much is noted in the clone
 * itself: in the flag that is farthest from those that the kernel gives out. Its own clones have it, too.
 */
#define LOST (BITS_PER_LONG - 1)
static_assert(sizeof_field(struct sock, sk_flags) * BITS_PER_BYTE == BITS_PER_LONG);

/* For a clone that nobody else sees yet. */
void dsm_sock_lose(struct sock *sk)
{
	__set_bit(LOST, &sk->sk_flags);
}

bool dsm_sock_lost(const struct sock *sk)
{
	return test_bit(LOST, &sk->sk_flags);
}
