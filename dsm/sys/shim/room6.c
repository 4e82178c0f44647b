// SPDX-License-Identifier: GPL-2.0
/* What room.c does, for IPv6. */
#include <net/inet_connection_sock.h>
#include <net/inet_sock.h>
#include <net/ipv6.h>
#include <net/request_sock.h>
#include <net/sock.h>
#include <net/tcp.h>

#include "inet.h"
#include "shim.h"

#if IS_ENABLED(CONFIG_IPV6)

#define OPTION_TYPE6 0x1e
#define OPTION_DATA 18

/* In its own header: length 24, two bytes of padding, then the label. */
static bool is_placeholder(const u8 *header)
{
	return header[1] == 2 && header[2] == IPV6_TLV_PADN && header[3] == 0 &&
	       header[4] == OPTION_TYPE6 && header[5] == OPTION_DATA;
}

static bool holds_placeholder6(const struct ipv6_txoptions *opt)
{
	return opt && opt->dst1opt && opt->opt_flen == DSM_HEADER_LEN && !opt->opt_nflen &&
	       is_placeholder((const u8 *)opt->dst1opt);
}

bool dsm_reserved6(const struct sock *sk)
{
	return holds_placeholder6(rcu_dereference(inet6_sk(sk)->opt));
}

static struct ipv6_txoptions *placeholder6(gfp_t gfp)
{
	struct ipv6_txoptions *opt = kzalloc(sizeof(*opt) + DSM_HEADER_LEN, gfp);
	u8 *header;

	if (!opt)
		return NULL;
	header = (u8 *)(opt + 1);
	header[1] = 2;
	header[2] = IPV6_TLV_PADN;
	header[4] = OPTION_TYPE6;
	header[5] = OPTION_DATA;
	refcount_set(&opt->refcnt, 1);
	opt->tot_len = sizeof(*opt) + DSM_HEADER_LEN;
	opt->opt_flen = DSM_HEADER_LEN;
	opt->dst1opt = (struct ipv6_opt_hdr *)header;
	return opt;
}

/* The socket is locked, and its options are the placeholder or none before and after. */
static void replace_options6(struct sock *sk, struct ipv6_txoptions *opt, int more)
{
	struct ipv6_txoptions *old;

	if (inet_test_bit(IS_ICSK, sk) &&
	    !((1 << sk->sk_state) & (TCPF_LISTEN | TCPF_CLOSE)) &&
	    !ipv6_addr_v4mapped(&sk->sk_v6_daddr)) {
		struct inet_connection_sock *icsk = inet_csk(sk);

		icsk->icsk_ext_hdr_len += more;
		icsk->icsk_sync_mss(sk, icsk->icsk_pmtu_cookie);
	}
	if (opt)
		atomic_add(opt->tot_len, &sk->sk_omem_alloc);
	old = unrcu_pointer(xchg(&inet6_sk(sk)->opt, RCU_INITIALIZER(opt)));
	sk_dst_reset(sk);
	if (old) {
		atomic_sub(old->tot_len, &sk->sk_omem_alloc);
		txopt_put(old);
	}
}

int dsm_reserve6(struct sock *sk)
{
	struct ipv6_txoptions *opt;

	if (sk->sk_family != AF_INET6)
		return 0;
	opt = placeholder6(GFP_KERNEL);
	if (!opt)
		return -ENOMEM;
	lock_sock(sk);
	/* IPV6_ADDRFORM may have made it an IPv4 socket meanwhile. */
	if (sk->sk_family == AF_INET6 && !rcu_access_pointer(inet6_sk(sk)->opt)) {
		replace_options6(sk, opt, DSM_HEADER_LEN);
		opt = NULL;
	}
	release_sock(sk);
	kfree(opt);
	return 0;
}

int dsm_reserve_locked6(struct sock *sk)
{
	struct ipv6_txoptions *opt;

	if (sk->sk_family != AF_INET6 || rcu_access_pointer(inet6_sk(sk)->opt))
		return 0;
	opt = placeholder6(GFP_KERNEL);
	if (!opt)
		return -ENOMEM;
	replace_options6(sk, opt, DSM_HEADER_LEN);
	return 0;
}

void dsm_unreserve6(struct sock *sk)
{
	if (holds_placeholder6(rcu_dereference_protected(inet6_sk(sk)->opt,
							lockdep_sock_is_held(sk))))
		replace_options6(sk, NULL, -DSM_HEADER_LEN);
}

/* As dsm_reserve_child; the request frees what it has, the socket takes a copy. */
bool dsm_reserve_child6(const struct request_sock *req)
{
	struct inet_request_sock *ireq = (struct inet_request_sock *)inet_rsk(req);
	struct ipv6_txoptions *opt;

	if (req->rsk_ops->family != AF_INET6 || ireq->ipv6_opt)
		return true;
	/* Options of the listener's own are inherited, and labels inserted. */
	if (req->rsk_listener && rcu_access_pointer(inet6_sk(req->rsk_listener)->opt))
		return true;
	opt = placeholder6(GFP_ATOMIC);
	if (!opt)
		return false;
	if (cmpxchg(&ireq->ipv6_opt, NULL, opt))
		kfree(opt);
	return true;
}

#endif
