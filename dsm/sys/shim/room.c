// SPDX-License-Identifier: GPL-2.0
/*
 * Reserves room for the label in a socket's packets, as an IP option of the socket, so that segment size and fragmentation
 * account for it.
 */
#include <net/inet_connection_sock.h>
#include <net/inet_sock.h>
#include <net/ip.h>
#include <net/request_sock.h>
#include <net/sock.h>
#include <net/tcp.h>

#include "inet.h"
#include "shim.h"

#define OPTION_TYPE 158

static bool holds_placeholder(const struct ip_options_rcu *opt)
{
	return opt && opt->opt.optlen >= DSM_LABEL_LEN && opt->opt.__data[0] == OPTION_TYPE &&
	       opt->opt.__data[1] == DSM_LABEL_LEN;
}

/* The families for which a socket has room, as bits of enum dsm_family. Under RCU. */
u8 dsm_reserved(const struct sock *sk)
{
	return (holds_placeholder(rcu_dereference(inet_sk(sk)->inet_opt)) ? DSM_FAMILY_IPV4 : 0) |
	       (sk->sk_family == AF_INET6 && dsm_reserved6(sk) ? DSM_FAMILY_IPV6 : 0);
}

static struct ip_options_rcu *placeholder(gfp_t gfp)
{
	struct ip_options_rcu *opt = kzalloc(sizeof(*opt) + DSM_LABEL_LEN, gfp);

	if (opt) {
		opt->opt.optlen = DSM_LABEL_LEN;
		opt->opt.__data[0] = OPTION_TYPE;
		opt->opt.__data[1] = DSM_LABEL_LEN;
	}
	return opt;
}

/* The socket is locked. What goes in place of the options, or NULL, and a new segment size. */
static void replace_options(struct sock *sk, struct ip_options_rcu *opt)
{
	struct inet_sock *inet = inet_sk(sk);
	struct ip_options_rcu *old;

	old = rcu_dereference_protected(inet->inet_opt, lockdep_sock_is_held(sk));
	if (inet_test_bit(IS_ICSK, sk)) {
		struct inet_connection_sock *icsk = inet_csk(sk);

		/* A connection over IPv6 does not count them. */
		if (!((1 << sk->sk_state) & (TCPF_LISTEN | TCPF_CLOSE)) && !dsm_is_over_ipv6(sk)) {
			if (old)
				icsk->icsk_ext_hdr_len -= old->opt.optlen;
			if (opt)
				icsk->icsk_ext_hdr_len += opt->opt.optlen;
			icsk->icsk_sync_mss(sk, icsk->icsk_pmtu_cookie);
		}
	}
	rcu_assign_pointer(inet->inet_opt, opt);
	if (old)
		kfree_rcu(old, rcu);
}

/*
 * Makes room for a label in every packet of the socket, so that segment size and fragmentation
 * account for it. Sleeps. Options that the socket has already stay; its labels are inserted.
 */
int dsm_reserve(const struct sock *csk, u32 family)
{
	struct sock *sk = (struct sock *)csk;
	struct ip_options_rcu *opt;

	if (family == DSM_FAMILY_IPV6)
		return dsm_reserve6(sk);
	opt = placeholder(GFP_KERNEL);
	if (!opt)
		return -ENOMEM;
	lock_sock(sk);
	if (!rcu_access_pointer(inet_sk(sk)->inet_opt)) {
		replace_options(sk, opt);
		opt = NULL;
	}
	release_sock(sk);
	kfree(opt);
	return 0;
}

/*
 * The same for a new socket that is locked. Where it will connect to is not known yet: an IPv6
 * socket gets room for either family. Sleeps.
 */
int dsm_reserve_locked(struct sock *sk)
{
	struct ip_options_rcu *opt = placeholder(GFP_KERNEL);

	if (!opt)
		return -ENOMEM;
	if (rcu_access_pointer(inet_sk(sk)->inet_opt))
		kfree(opt);
	else
		replace_options(sk, opt);
	return dsm_reserve_locked6(sk);
}

/* Gives the room back. Sleeps. */
void dsm_unreserve(struct sock *sk)
{
	const struct ip_options_rcu *opt;

	lock_sock(sk);
	opt = rcu_dereference_protected(inet_sk(sk)->inet_opt, lockdep_sock_is_held(sk));
	if (holds_placeholder(opt))
		replace_options(sk, NULL);
	if (sk->sk_family == AF_INET6)
		dsm_unreserve6(sk);
	release_sock(sk);
}

/*
 * Of a SYN's label TCP keeps an empty list of options, where room for a label may have to go. It is freed while the
 * request is its maker's alone: later, a copy for another listener (tcp_migrate_req) may have it, too.
 */
void dsm_request_prepare(struct request_sock *req)
{
	struct ip_options_rcu *opt;

	if (req->rsk_ops->family != AF_INET)
		return;
	opt = rcu_dereference_raw(inet_rsk(req)->ireq_opt);
	if (opt && !opt->opt.optlen) {
		RCU_INIT_POINTER(inet_rsk(req)->ireq_opt, NULL);
		kfree(opt);
	}
}

/*
 * A connection is about to get its socket, which takes its options from the request. Softirq.
 * False if there was no memory: its labels are then inserted.
 */
bool dsm_reserve_child(const struct request_sock *req)
{
	struct inet_request_sock *ireq = (struct inet_request_sock *)inet_rsk(req);
	struct ip_options_rcu *opt;

	if (req->rsk_ops->family != AF_INET)
		return dsm_reserve_child6(req);
	if (rcu_access_pointer(ireq->ireq_opt))
		return true;
	opt = placeholder(GFP_ATOMIC);
	if (!opt)
		return false;
	/* Two processors may make a socket of one request: tcp_check_req runs without the listener's lock. */
	if (cmpxchg(&ireq->ireq_opt, NULL, RCU_INITIALIZER(opt)))
		kfree(opt);
	return true;
}
