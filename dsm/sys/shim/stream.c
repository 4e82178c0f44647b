// SPDX-License-Identifier: GPL-2.0
/*
 * What Rust asks about a TCP connection: where its sequence numbers start, and which handshake a
 * segment for a listener belongs to. Reads only.
 */
#include <linux/tcp.h>
#include <net/inet6_hashtables.h>
#include <net/inet_hashtables.h>
#include <net/request_sock.h>
#include <net/sock.h>
#include <net/tcp.h>

#include "probes.h"
#include "shim.h"

/* Where the peer's sequence numbers start. The socket is locked. False if it has shown none. */
bool dsm_peer_start(const struct sock *sk, u32 *start)
{
	const struct tcp_sock *tp = tcp_sk(sk);

	if ((1 << sk->sk_state) & (TCPF_SYN_SENT | TCPF_CLOSE | TCPF_LISTEN))
		return false;
	/* What has been received counts from the first byte behind the SYN. */
	*start = tp->rcv_nxt - (u32)tp->bytes_received - 1;
	return true;
}

/* Where the numbers of a connection start that a request becomes: the peer's, and ours. */
void dsm_request_starts(const struct request_sock *req, u32 *theirs, u32 *ours)
{
	*theirs = tcp_rsk(req)->rcv_isn;
	*ours = tcp_rsk(req)->snt_isn;
}

/* What is known of the connection of a segment that a listener is asked about. With a reference. */
static struct sock *known(const struct sock *sk, const struct sk_buff *skb)
{
	const struct tcphdr *th = tcp_hdr(skb);
	struct net *net = sock_net(sk);

	if (skb->protocol == htons(ETH_P_IP)) {
		const struct iphdr *iph = ip_hdr(skb);

		return __inet_lookup_established(DSM_TCP_TABLE(net), iph->saddr, th->source, iph->daddr,
						 ntohs(th->dest), inet_iif(skb), inet_sdif(skb));
	}
#if IS_ENABLED(CONFIG_IPV6)
	return __inet6_lookup_established(DSM_TCP_TABLE(net), &ipv6_hdr(skb)->saddr, th->source,
					  &ipv6_hdr(skb)->daddr, ntohs(th->dest), inet6_iif(skb),
					  inet6_sdif(skb));
#else
	return NULL;
#endif
}

/* Where the numbers of the handshake start that a segment for a listener belongs to, if any. */
bool dsm_handshake_starts(const struct sock *sk, const struct sk_buff *skb, u32 *theirs, u32 *ours)
{
	struct sock *found = known(sk, skb);
	bool request;

	if (!found)
		return false;
	request = found->sk_state == TCP_NEW_SYN_RECV;
	if (request)
		dsm_request_starts(inet_reqsk(found), theirs, ours);
	sock_gen_put(found);
	return request;
}

/* Whether TCP could make a connection of this acknowledgement alone. */
static bool has_cookie(const struct sk_buff *skb)
{
	if (!IS_ENABLED(CONFIG_SYN_COOKIES))
		return false;
	if (skb->protocol == htons(ETH_P_IP))
		return __cookie_v4_check(ip_hdr(skb), DSM_COOKIE(skb));
	return IS_ENABLED(CONFIG_IPV6) && __cookie_v6_check(ipv6_hdr(skb), DSM_COOKIE(skb));
}

/*
 * Whether a segment for a listener belongs to no connection and to no handshake, nor can be the end
 * of one that only a cookie knows: TCP answers it by a reset, and nothing else comes of it. A segment
 * that brings a request along ends a handshake that BPF has made (skb_steal_sock leaves no other there).
 *
 * Or it belongs to a connection that already has its socket. The kernel looks up all segments of a batch before it
 * delivers the first, so those behind the end of a handshake find the request. TCP then passes them to the connection's
 * socket, where they are checked.
 */
bool dsm_segment_stray(const struct sock *sk, const struct sk_buff *skb)
{
	const struct tcphdr *th = tcp_hdr(skb);
	struct sock *found;
	bool connected;

	if (!th->ack || th->rst || th->syn || skb->sk)
		return false;
	found = known(sk, skb);
	if (!found)
		return !has_cookie(skb);
	connected = sk_fullsock(found);
	sock_gen_put(found);
	return connected;
}

/*
 * Whether an acknowledgement may end a handshake: a listener's, or that of a socket which is there before its end
 * (Fast Open, or both ends have sent a SYN).
 */
bool dsm_segment_establishes(const struct sock *sk, const struct sk_buff *skb)
{
	const int state = READ_ONCE(sk->sk_state);

	if (tcp_hdr(skb)->rst)
		return false;
	return state == TCP_SYN_RECV || (state == TCP_LISTEN && !dsm_segment_stray(sk, skb));
}
