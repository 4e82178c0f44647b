// SPDX-License-Identifier: GPL-2.0
/*
 * Reads SCTP's packets and associations, makes room for labels, and aborts associations (docs/internals/sctp.md). The last
 * two change SCTP's own state, so engine/assumptions.rs first checks what they find. Nothing here links against SCTP's
 * module, which is therefore loaded only if a program needs it.
 */
#include <linux/delay.h>
#include <linux/timer.h>
#include <net/sctp/sctp.h>

#include "gate.h"
#include "inet.h"
#include "shim.h"

/* Delimits the headers of a packet for an SCTP socket. SCTP has made its common header linear. */
void dsm_sctp_incoming(const struct sk_buff *skb, struct dsm_incoming *in)
{
	const unsigned int encapsulation = SCTP_INPUT_CB(skb)->encap_port ? sizeof(struct udphdr) : 0;

	in->ip = skb_network_header(skb);
	in->ip_len = skb_network_header_len(skb) - encapsulation;
	in->transport = skb_transport_header(skb);
	in->transport_len = sizeof(struct sctphdr);
	in->len = 0;
	in->protocol = IPPROTO_SCTP;
	in->ipv4 = ip_hdr(skb)->version == 4;
	in->raw = false;
	in->listening = false;
	in->group_route = false;
}

/* Copies the header of a packet's first chunk. Returns the bytes from there to the packet's end, or 0 if it has none. */
u32 dsm_sctp_chunk(const struct sk_buff *skb, u8 *header)
{
	const int at = skb_transport_offset(skb) + (int)sizeof(struct sctphdr);

	return skb_copy_bits(skb, at, header, sizeof(struct sctp_chunkhdr)) ? 0 : skb->len - at;
}

/* Whether the timer that abort_association() starts has the expected handler. Its name is looked up only once. */
static bool has_known_timer(const struct sctp_association *association)
{
	static const void *known;
	const void *handler = association->timers[SCTP_EVENT_TIMEOUT_T5_SHUTDOWN_GUARD].function;
	struct dsm_symbol symbol = {};

	if (handler && handler == READ_ONCE(known))
		return true;
	snprintf((char *)symbol.text, sizeof(symbol.text), "%pS", handler);
	if (!dsm_on_sctp_timer(&symbol))
		return false;
	WRITE_ONCE(known, handler);
	return true;
}

static int completes_handshake(const struct sctp_association *association, struct sk_buff *skb, bool is_server)
{
	struct dsm_incoming in;

	/* Rust remembers a failure, and then denies the association. */
	has_known_timer(association);
	dsm_sctp_incoming(skb, &in);
	/* It may come from the socket's backlog. */
	guard(rcu)();
	return dsm_on_association(association->base.sk, skb, &in, is_server);
}

int dsm_hook_sctp_assoc_request(struct sctp_association *association, struct sk_buff *skb)
{
	/* An INIT has a temporary one. SCTP has verified the cookie of any other. */
	return association->temp ? 0 : completes_handshake(association, skb, true);
}

int dsm_hook_sctp_assoc_established(struct sctp_association *association, struct sk_buff *skb)
{
	return completes_handshake(association, skb, false);
}

/* Sets an address family's header length, with or without a label. Returns it, or 0 if the engine does not know the structure. */
static noinline u16 set_header_len(const struct sctp_af *family, bool ipv6, bool with_label)
{
	struct dsm_sctp_family found = {
		.family = family->sa_family,
		.address_len = family->sockaddr_len,
		.header_len = READ_ONCE(family->net_header_len),
		.is_constant = !__same_type(((struct sctp_pf *)NULL)->af, struct sctp_af *),
	};
	u16 len;

	snprintf((char *)found.symbol.text, sizeof(found.symbol.text), "%pS", family);
	len = dsm_on_sctp_family(&found, ipv6, with_label);
	if (len)
		WRITE_ONCE(((struct sctp_af *)family)->net_header_len, len);
	return len;
}

/*
 * SCTP sizes its packets by one global header length for each address family, and ignores a socket's IP options. This adds a
 * label to that length, unless it already has. Any context.
 */
void dsm_sctp_make_room(const struct sock *sk)
{
	static u16 raised[2];
	const bool ipv6 = sk->sk_family == AF_INET6;
	const struct sctp_af *family = sctp_sk(sk)->pf->af;
	u16 len = READ_ONCE(raised[ipv6]);

	if (len && len == READ_ONCE(family->net_header_len))
		return;
	len = set_header_len(family, ipv6, true);
	WRITE_ONCE(raised[ipv6], len);
	/* Without an MTU, sctp_mtu_payload() returns the size of the headers. */
	if (len)
		dsm_on_sctp_overhead(sctp_mtu_payload(sctp_sk(sk), 0, 0), len);
}

static bool restore4(unsigned long family)
{
	return set_header_len((const void *)family, false, false);
}

static bool restore6(unsigned long family)
{
	return set_header_len((const void *)family, true, false);
}

/*
 * Restores the header lengths after the last label, unless another DSI module goes on labelling. A predecessor may have raised
 * them, so the structures are found by name. SCTP's module is not freed during the callbacks. Sleeps.
 */
void dsm_sctp_release_room(void)
{
	if (dsm_has_other_enforcer())
		return;
	dsm_find_symbol("sctp_af_inet", restore4);
	dsm_find_symbol("sctp_af_inet6", restore6);
}

/* Whether the policy allows an association on any of its paths. A peer can list any address, so it must have answered there. */
static bool has_allowed_path(const struct sctp_association *association)
{
	struct dsm_tuple tuple = { .ports = (u32)association->peer.port << 16 | association->base.bind_addr.port };
	const struct sctp_transport *path;

	guard(rcu)();
	list_for_each_entry(path, &association->peer.transport_addr_list, transports) {
		const bool ipv4 = path->ipaddr.sa.sa_family == AF_INET;

		if (path->state == SCTP_UNCONFIRMED && path != association->peer.primary_path)
			continue;
		if (ipv4)
			dsm_words4(path->ipaddr.v4.sin_addr.s_addr, tuple.saddr);
		else
			dsm_words6(&path->ipaddr.v6.sin6_addr, tuple.saddr);
		if (dsm_association_may_stay(association->base.sk, &tuple, ipv4, association->c.my_vtag))
			return true;
	}
	return false;
}

/*
 * SCTP exports no function that aborts an association. It aborts one when the shutdown guard timer expires during a shutdown:
 * it notifies the peer and the program, and frees the association. A pending timer holds a reference.
 */
static void abort_association(struct sctp_association *association)
{
	association->state = SCTP_STATE_SHUTDOWN_PENDING;
	refcount_inc(&association->base.refcnt);
	if (mod_timer(&association->timers[SCTP_EVENT_TIMEOUT_T5_SHUTDOWN_GUARD], jiffies))
		refcount_dec(&association->base.refcnt);
}

/* Reduces the chunk size of an association that chose it before the header length included a label. */
static void shorten_chunks(struct sctp_association *association)
{
	const u32 room = sctp_mtu_payload(sctp_sk(association->base.sk), association->pathmtu, sctp_datachk_len(&association->stream));

	association->frag_point = min(association->frag_point, round_down(room, 4));
}

/* A socket's endpoint, which is valid while a process has the socket. Under the socket's spinlock. */
static struct sctp_endpoint *endpoint_of(const struct sock *sk)
{
	struct sctp_endpoint *endpoint = READ_ONCE(sk->sk_socket) ? READ_ONCE(sctp_sk(sk)->ep) : NULL;

	/* A socket that is being peeled off has its parent's for a moment. */
	return endpoint && endpoint->base.sk == sk ? endpoint : NULL;
}

/* Aborts a socket's forbidden associations, and returns their number. Sleeps. */
u32 dsm_sctp_revoke(struct sock *sk)
{
	struct sctp_association *association;
	struct sctp_endpoint *endpoint;
	u32 aborted = 0;

	lock_sock(sk);
	/*
	 * sctp_close() marks the socket in this way, and later frees the endpoint under the spinlock alone. shutdown() sets
	 * that state only where it also ends the association.
	 */
	spin_lock_bh(&sk->sk_lock.slock);
	endpoint = sk->sk_shutdown == SHUTDOWN_MASK && sk->sk_state == SCTP_SS_CLOSING ? NULL : endpoint_of(sk);
	spin_unlock_bh(&sk->sk_lock.slock);
	if (endpoint) {
		list_for_each_entry(association, &endpoint->asocs, asocs) {
			if (association->state < SCTP_STATE_ESTABLISHED)
				continue;
			shorten_chunks(association);
			if (!has_allowed_path(association) && has_known_timer(association)) {
				abort_association(association);
				dsm_count(DSM_COUNT_FLOWS_ABORTED);
				aborted++;
			}
			cond_resched();
		}
	}
	release_sock(sk);
	return aborted;
}

static void describe_address(const union sctp_addr *address, u64 *words)
{
	struct in6_addr mapped = address->v6.sin6_addr;

	if (address->sa.sa_family == AF_INET)
		ipv6_addr_set_v4mapped(address->v4.sin_addr.s_addr, &mapped);
	dsm_words6(&mapped, words);
}

/* Describes each address that waits for associations, and each association by the path that it uses. */
static u32 describe_endpoint(const struct sctp_endpoint *endpoint, struct dsm_socket_info *rows, u32 room)
{
	struct dsm_socket_info row = { .inode = rows->inode, .port = rows->port, .protocol = IPPROTO_SCTP };
	const struct sctp_association *association;
	const struct sctp_sockaddr_entry *bound;
	u32 count = 0;

	/* A socket keeps its state when its association ends. */
	row.state = rows->state == TCP_LISTEN ? TCP_LISTEN : TCP_CLOSE;
	if (row.state == TCP_LISTEN || list_empty(&endpoint->asocs)) {
		list_for_each_entry_rcu(bound, &endpoint->base.bind_addr.address_list, list) {
			describe_address(&bound->a, row.local);
			if (count++ < room)
				rows[count - 1] = row;
		}
	}
	list_for_each_entry(association, &endpoint->asocs, asocs) {
		const struct sctp_transport *path = association->peer.active_path;

		/* One that has ended before accept() stays in the list. */
		if (!path || association->state == SCTP_STATE_CLOSED)
			continue;
		describe_address(&path->saddr, row.local);
		describe_address(&path->ipaddr, row.peer);
		row.peer_port = association->peer.port;
		row.tag = association->c.my_vtag;
		row.state = association->state < SCTP_STATE_ESTABLISHED ? TCP_SYN_SENT :
			    association->state > SCTP_STATE_ESTABLISHED ? TCP_CLOSING : TCP_ESTABLISHED;
		if (count++ < room)
			rows[count - 1] = row;
	}
	return count;
}

/*
 * Returns how many rows describe a socket, and writes those that fit; `room` is at least 1. A process can keep its socket
 * locked for ever, so this waits only while `sleeps` lasts, and then gives one row of what needs no lock. Sleeps.
 */
u32 dsm_sctp_describe(struct sock *sk, struct dsm_socket_info *rows, u32 room, u32 *sleeps)
{
	const struct sctp_endpoint *endpoint;
	bool is_busy;
	u32 count = 1;

	for (;; --*sleeps) {
		spin_lock_bh(&sk->sk_lock.slock);
		dsm_describe_socket(sk, rows);
		is_busy = sock_owned_by_user(sk);
		if (!is_busy) {
			endpoint = endpoint_of(sk);
			count = endpoint ? describe_endpoint(endpoint, rows, room) : 0;
		}
		spin_unlock_bh(&sk->sk_lock.slock);
		if (!is_busy || !*sleeps)
			return count;
		msleep(1);
	}
}
