// SPDX-License-Identifier: GPL-2.0
/*
 * Packets for closed ports, and those that a packet filter drops, reach no socket hook. The tracepoint kfree_skb shows
 * them, and unlike a netfilter hook it costs a delivered packet nothing.
 */
#include <linux/ip.h>
#include <linux/skbuff.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <net/ip.h>
#include <net/ipv6.h>
#include <net/tcp.h>
#include <trace/events/skb.h>

#include "shim.h"

/* Packets with longer IP headers are not counted. */
#define MOST_HEADERS 128

/* A filter may drop a packet before anything has validated it, so all is read from bounded copies. */
static noinline void dropped(const struct sk_buff *skb, bool filtered)
{
	const bool ipv4 = skb->protocol == htons(ETH_P_IP);
	const int start = skb_network_offset(skb);
	union {
		struct iphdr v4;
		struct ipv6hdr v6;
		u8 bytes[MOST_HEADERS];
	} ip;
	struct dsm_packet packet = {};
	struct tcphdr th = {};
	__be16 fragment = 0;
	int len, fixed = ipv4 ? sizeof(ip.v4) : sizeof(ip.v6);

	if (skb_copy_bits(skb, start, &ip, fixed) || ip.v4.version != (ipv4 ? 4 : 6))
		return;
	if (ipv4) {
		len = ip.v4.ihl * 4;
		fragment = ip.v4.frag_off & htons(IP_OFFSET);
		packet.protocol = ip.v4.protocol;
		packet.addrs = (u64)be32_to_cpu(ip.v4.saddr) << 32 | be32_to_cpu(ip.v4.daddr);
	} else {
		/* The offsets are negative once the packet has reached its transport protocol. */
		packet.protocol = ip.v6.nexthdr;
		len = ipv6_skip_exthdr(skb, start + fixed, &packet.protocol, &fragment) - start;
		fragment &= htons(IP6_OFFSET);
	}
	if (fragment || len < fixed || len > MOST_HEADERS ||
	    (packet.protocol != IPPROTO_TCP && packet.protocol != IPPROTO_UDP))
		return;
	if (skb_copy_bits(skb, start, &ip, len) ||
	    skb_copy_bits(skb, start + len, &th,
			  packet.protocol == IPPROTO_TCP ? sizeof(th) : offsetofend(struct udphdr, dest)))
		return;
	/* These belong to a connection that has ended. */
	if (th.ack || th.rst)
		return;
	packet.options = ipv4 ? ip.bytes + fixed : ip.bytes;
	packet.options_len = ipv4 ? len - fixed : len;
	packet.ports = be16_to_cpu(th.source) << 16 | be16_to_cpu(th.dest);
	packet.tcp_flags = tcp_flag_byte(&th);
	packet.seq = be32_to_cpu(th.seq);
	guard(rcu)();
	dsm_on_unanswered(&packet, ipv4, filtered);
}

static void on_kfree_skb(void *data, struct sk_buff *skb, void *location, enum skb_drop_reason reason,
			 const struct sock *rx_sk)
{
	if (reason != SKB_DROP_REASON_NO_SOCKET && reason != SKB_DROP_REASON_NETFILTER_DROP)
		return;
	/* Only what has arrived for this machine has a network header for sure. */
	if (skb->skb_iif && skb->pkt_type == PACKET_HOST && skb_network_offset(skb) >= -(int)skb_headroom(skb) &&
	    (skb->protocol == htons(ETH_P_IP) || skb->protocol == htons(ETH_P_IPV6)))
		dropped(skb, reason == SKB_DROP_REASON_NETFILTER_DROP);
}

/* Sleeps. */
int dsm_drops_watch(void)
{
	return register_trace_kfree_skb(on_kfree_skb, NULL);
}

/* Sleeps. */
void dsm_drops_unwatch(void)
{
	unregister_trace_kfree_skb(on_kfree_skb, NULL);
	tracepoint_synchronize_unregister();
}
