/* SPDX-License-Identifier: GPL-2.0 */
/*
 * What Rust sees of sockets: plain values in host order, read in one call each.
 * Pointers in here are only good as long as the hook that got them runs.
 */
#ifndef DSM_SYS_NET_H
#define DSM_SYS_NET_H

#include <linux/types.h>

struct dentry;
struct dsm_tuple;
struct file;
struct msghdr;
struct request_sock;
struct sk_buff;
struct sock;
struct sockaddr;
struct socket;
struct task_struct;

/* How a process may read the errors of a socket; or not at all, by an errno. */
enum dsm_errors {
	DSM_ERRORS_WHOLE,
	DSM_ERRORS_BARE,	/* without what they quote */
};

/* Families that a socket can hold placeholders for. */
enum dsm_family {
	DSM_FAMILY_IPV4 = 1,
	DSM_FAMILY_IPV6 = 2,
};

/* Where a socket's message or connection goes. */
enum dsm_destination {
	DSM_DEST_NONE,
	DSM_DEST_IPV4,
	DSM_DEST_IPV6,
};

struct dsm_sock {
	const struct sock *sk;
	u32 saddr;
	u32 daddr;
	u64 daddr6[2];		/* in host order, for DSM_DEST_IPV6 */
	u16 sport;
	u16 dport;
	u8 protocol;
	u8 destination;		/* enum dsm_destination */
	u8 reserved;		/* holds a placeholder for: enum dsm_family */
	bool large;		/* the message needs one: it may fill a packet */
	bool strict;		/* it is such a datagram, but must not have one: the kernel would refuse it */
	bool stream;		/* it is TCP, and not a whole of TCP connections */
	bool closed;		/* neither connected nor listening */
	bool unconnected;	/* closed, or still sending its SYN */
	bool opening;		/* this message opens the connection (Fast Open) */
	bool group;		/* it goes to a multicast or broadcast address */
	bool unspec;		/* the call's address is of no family */
};

/* sock.c */
bool dsm_sock_of(const struct socket *socket, const struct msghdr *msg, int size,
		 const struct sockaddr *address, int addrlen, struct dsm_sock *view);
bool dsm_sock_mediated(const struct sock *sk);
const struct sock *dsm_sock(const struct socket *socket);
struct socket *dsm_file_socket(struct file *file);
bool dsm_sock_unmediated(const struct socket *socket);
void dsm_sock_arguments(const struct sock *sk, int *arguments);
bool dsm_sock_quotes(const struct sock *sk);
bool dsm_sock_stamps(const struct sock *sk);
bool dsm_sock_pings(const struct socket *socket);
void dsm_sock_source6(const struct sock *sk, u8 *address);
bool dsm_sock_is_sctp(const struct sock *sk);
bool dsm_sock_is_stream(const struct sock *sk);
u16 dsm_sock_port(const struct sock *sk);
bool dsm_is_raw(const struct sock *sk);
bool dsm_is_ping(const struct sock *sk);
bool dsm_is_part(const struct sock *child);
bool dsm_request_tuple(const struct request_sock *req, struct dsm_tuple *tuple);
struct sock *dsm_sock_get(const struct sock *sk);
void dsm_sock_put(struct sock *sk);
void dsm_sock_lose(struct sock *sk);
bool dsm_sock_lost(const struct sock *sk);

/* room.c */
int dsm_reserve(const struct sock *sk, u32 family);
int dsm_reserve_locked(struct sock *sk);
void dsm_unreserve(struct sock *sk);
void dsm_request_prepare(struct request_sock *req);
bool dsm_reserve_child(const struct request_sock *req);

/* local.c */
#define DSM_UNIX_PATH 108
size_t dsm_unix_name(const struct sock *sk, u8 *name);
const struct dentry *dsm_unix_file(const struct sock *sk);
struct sock *dsm_unix_peer(const struct sock *sk);
void dsm_unix_shut_down(const struct sock *sk);
bool dsm_unix_is_connected(const struct sock *sk, const struct sock *to);
bool dsm_init_listens(const struct sock *sk);
bool dsm_sock_movable(const struct sock *sk);
bool dsm_sock_is_server(const struct sock *sk);
bool dsm_sock_is_mptcp(const struct sock *sk);
bool dsm_sock_bound_in_netns(const struct sock *sk, u32 address);
bool dsm_sock_is_kernels(const struct sock *sk);
bool dsm_is_from_users_tun(const struct sock *sk, const struct sk_buff *skb);
unsigned long dsm_local_sender(const struct sock *sk, const struct sk_buff *skb);

/* stream.c */
bool dsm_peer_start(const struct sock *sk, u32 *start);
void dsm_request_starts(const struct request_sock *req, u32 *theirs, u32 *ours);
bool dsm_handshake_starts(const struct sock *sk, const struct sk_buff *skb, u32 *theirs,
			  u32 *ours);
bool dsm_segment_stray(const struct sock *sk, const struct sk_buff *skb);
bool dsm_segment_establishes(const struct sock *sk, const struct sk_buff *skb);

/*
 * In dsm/entry/, under dsm_read_lock(): whether the same was let go ahead before, and
 * nothing has changed since. The task is the one that acts.
 */
bool dsm_known_create(int family, int type, int protocol, const struct task_struct *task);
bool dsm_known_connect(const struct sock *sk, const struct task_struct *task, bool stream, u64 high, u64 low);
bool dsm_known_accept(const struct sock *sk, const struct task_struct *task, u16 port);
bool dsm_known_stream(const struct sock *sk, const struct task_struct *task, u16 port);
/* The destination is as Address in the engine. */
bool dsm_known_datagram(const struct sock *sk, const struct task_struct *task, u16 port, u16 dport, u64 high, u64 low);
/* Of an AF_UNIX connection. The peer may be NULL, and is only a key. */
bool dsm_known_local(const struct sock *sk, const struct task_struct *task, const struct sock *peer);
bool dsm_known_receiver(const struct sock *sk, const struct task_struct *task, u16 port);
bool dsm_known_stream_receiver(const struct sock *sk, const struct task_struct *task, u16 port);
/* Of a call to send or receive on an SCTP socket. */
bool dsm_known_sctp(const struct sock *sk, const struct task_struct *task);
/* Gives a new TCP or UDP socket its entry, unless that needs the full hook. */
bool dsm_known_new_socket(const struct sock *sk, const struct task_struct *task, bool stream);

/* In dsm/entry/: the hooks of known.c in full. */
int dsm_on_create(int family, int type, int protocol);
int dsm_on_new_socket(struct socket *sock, bool kern);
int dsm_on_connect(struct socket *sock, struct sockaddr *address, int addrlen);
int dsm_on_accept(struct socket *sock);
int dsm_on_sendmsg(struct socket *sock, struct msghdr *msg, int size);
int dsm_on_recvmsg(const struct socket *sock, bool errors);
int dsm_on_errors(bool more);
int dsm_on_file_read(const struct socket *sock);
int dsm_on_device(const struct file *file);

#endif
