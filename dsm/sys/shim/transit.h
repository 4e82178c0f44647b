/* SPDX-License-Identifier: GPL-2.0 */
/* What Rust sees of a packet after NAT and routing. */
#ifndef DSM_SYS_TRANSIT_H
#define DSM_SYS_TRANSIT_H

#include <linux/types.h>

struct dsm_packet;
struct net_device;
struct sk_buff;
struct sock;

/* As in dsm/engine/src/engine/network.rs. */
#define DSM_TUNNEL_PREFIX "dsi"

/* In network order. IPv4 uses the first four bytes of an address, and the rest is zero. */
struct dsm_tuple {
	u8 saddr[16];
	u8 daddr[16];
	u16 sport;
	u16 dport;
};

/* See Transit in dsm/sys/transit.rs. */
struct dsm_transit {
	struct dsm_tuple before;
	bool ipv4;
	bool delivered;
	bool forwarded;
	bool opens_unlabelled;
	bool reply;
	bool from_inside;
	bool plain_in;
	bool plain_out;
};

/* See Fate in dsm/sys/transit.rs. */
enum dsm_fate {
	DSM_FATE_KEEP,
	DSM_FATE_SEAL,
	DSM_FATE_BLANK,
	DSM_FATE_REMOVE,
	DSM_FATE_DROP,
};

/* transit.c */
int dsm_transit_watch(void);
void dsm_transit_unwatch(void);
int dsm_transit_enable(void);
bool dsm_is_tunnel(const struct net_device *dev);
bool dsm_in_host_namespace(const struct sock *sk);
bool dsm_is_plaintext(const struct sock *sk, const struct sk_buff *skb);

/* In dsm/entry/. */
bool dsm_is_exempt_datagram(const struct sock *sk);

/* In dsm/entry/; each returns an enum dsm_fate. */
u32 dsm_on_translated(const struct dsm_packet *packet, const struct dsm_transit *transit, u64 *label);
u32 dsm_on_plaintext(const struct sock *sk, const struct dsm_packet *packet,
		     const struct dsm_transit *transit);

#endif
