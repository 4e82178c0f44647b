/* SPDX-License-Identifier: GPL-2.0 */
/* SCTP sockets, their packets and their associations. */
#ifndef DSM_SYS_SCTP_H
#define DSM_SYS_SCTP_H

#include "records.h"
#include "skb.h"

/* An address as %pS prints it, followed by zeros. */
struct dsm_symbol {
	u8 text[64];
};

/* A struct sctp_af. See SctpFamily in engine/assumptions.rs. */
struct dsm_sctp_family {
	struct dsm_symbol symbol;
	u32 family, address_len, header_len;
	bool is_constant;
};

/* sctp.c */
void dsm_sctp_incoming(const struct sk_buff *skb, struct dsm_incoming *in);
u32 dsm_sctp_chunk(const struct sk_buff *skb, u8 *header);
void dsm_sctp_make_room(const struct sock *sk);
void dsm_sctp_release_room(void);
u32 dsm_sctp_revoke(struct sock *sk);
u32 dsm_sctp_describe(struct sock *sk, struct dsm_socket_info *rows, u32 room, u32 *sleeps);

/* In dsm/entry/sctp.rs, in any context: the checks of the shim's assumptions. The first returns the length to set, or 0. */
u16 dsm_on_sctp_family(const struct dsm_sctp_family *found, bool ipv6, bool with_label);
void dsm_on_sctp_overhead(u32 overhead, u16 header_len);
bool dsm_on_sctp_timer(const struct dsm_symbol *handler);

/* In dsm/entry/sctp.rs, under rcu_read_lock. */
int dsm_on_sctp_arrival(struct sock *sk, struct sk_buff *skb, const struct dsm_incoming *in);
/* The packet completes a handshake. */
int dsm_on_association(struct sock *sk, struct sk_buff *skb, const struct dsm_incoming *in, bool is_server);
/* One path of an association: the source address, ports and tag of the peer's packets. */
bool dsm_association_may_stay(const struct sock *sk, const struct dsm_tuple *path, bool ipv4, u32 tag);

#endif
