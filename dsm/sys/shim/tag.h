/* SPDX-License-Identifier: GPL-2.0 */
/*
 * Reads and writes the tag that a packet over loopback carries instead of a label (docs/internals/loopback.md). It is stored
 * in the sk_buff's fields for a tunnel's inner headers. The kernel shifts those offsets together with that of the network
 * header, so the tag is stored relative to it. Not for Rust.
 */
#ifndef DSM_SYS_TAG_H
#define DSM_SYS_TAG_H

#include <linux/netdevice.h>
#include <linux/skbuff.h>
#include <net/dst.h>
#include <net/ip_vs.h>
#include <net/netfilter/nf_conntrack.h>
#include <net/route.h>

#include "count.h"
#include "inet.h"
#include "probes.h"
#include "skb.h"

/* No tunnel's inner header is this far from the outer one. */
#define TAG_DISTANCE 0x7D51

/* Whether a packet in LOCAL_OUT is routed to the loopback device. */
static __always_inline bool dsm_goes_to_loopback(const struct sk_buff *skb)
{
	return skb_dst_dev(skb)->flags & IFF_LOOPBACK;
}

/* The DSM_LOCAL_ bits of such a packet, by which the engine decides whether a tag is enough. dst_mtu() would be an indirect call. */
static __always_inline u32 dsm_local_traits(const struct sk_buff *skb, const struct net *net, bool ipv4)
{
	enum ip_conntrack_info info;
	const struct nf_conn *ct = nf_ct_get(skb, &info);
	u32 traits = (net->user_ns != &init_user_ns ? DSM_LOCAL_USER_NAMESPACE : 0) |
		     (skb->encapsulation ? DSM_LOCAL_TUNNEL : 0) |
		     (dst_xfrm(skb_dst(skb)) ? DSM_LOCAL_IPSEC : 0) |
		     (skb->len > READ_ONCE(skb_dst_dev(skb)->mtu) ? DSM_LOCAL_OVERSIZED : 0) |
		     (dst_metric_raw(skb_dst(skb), RTAX_MTU) || (ipv4 && skb_rtable(skb)->rt_pmtu) ? DSM_LOCAL_ROUTE_MTU : 0) |
		     (ct && READ_ONCE(ct->status) & IPS_NAT_MASK ? DSM_LOCAL_NAT : 0);

#if IS_ENABLED(CONFIG_IP_VS)
	if (net->ipvs && READ_ONCE(net->ipvs->enable))
		traits |= DSM_LOCAL_IPVS;
#endif
	return traits;
}

/* Writes a tag into a packet, and returns false instead if `tag` is 0. Tag::word() has the layout. */
static __always_inline bool dsm_tag(struct sk_buff *skb, u64 tag)
{
	const u16 base = skb->network_header;

	if (!tag)
		return false;
	skb->inner_protocol = (__force __be16)(tag >> 32);
	skb->inner_transport_header = base + (tag >> 16);
	skb->inner_mac_header = base + tag;
	skb->inner_network_header = base + TAG_DISTANCE;
	dsm_count_one(DSM_COUNT_OUT_LABELLED);
	dsm_count_one(DSM_COUNT_OUT_TAGGED);
	return true;
}

/* Whether a packet that has arrived in a namespace has a tag. */
static __always_inline bool dsm_is_tagged(const struct net *net, const struct sk_buff *skb)
{
	return unlikely(skb->inner_protocol) && skb->skb_iif == LOOPBACK_IFINDEX && !skb->encapsulation &&
	       (u16)(skb->inner_network_header - skb->network_header) == TAG_DISTANCE && net->user_ns == &init_user_ns;
}

/* Reads the tag of a packet for which dsm_is_tagged() holds. */
static __always_inline u64 dsm_tag_of(const struct sk_buff *skb)
{
	const u16 high = skb->inner_transport_header - skb->network_header, low = skb->inner_mac_header - skb->network_header;

	return (u64)(__force u16)skb->inner_protocol << 32 | (u32)high << 16 | low;
}

#endif
