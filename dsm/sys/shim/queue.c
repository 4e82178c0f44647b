// SPDX-License-Identifier: GPL-2.0
/*
 * Takes datagrams back that lie in a socket's queue and may no longer be read. Which ones, is Rust's matter.
 *
 * Those of a raw or ICMP socket are taken out. What UDP has queued stands in accounts that only UDP itself can
 * settle, so there a datagram gets a checksum that is wrong, and goes to the front: asked how much there is to
 * read, UDP drops what was damaged on its way from there, with its account (first_packet_length). The others keep
 * their order. Nothing is written to what a packet carries, which others may share.
 */
#include <linux/rcupdate.h>
#include <linux/skbuff.h>
#include <linux/sockios.h>
#include <linux/spinlock.h>
#include <asm/ioctls.h>
#include <net/checksum.h>
#include <net/route.h>
#include <net/sock.h>
#include <net/udp.h>

#include "inet.h"
#include "probes.h"
#include "shim.h"

static bool may_stay(const struct sock *sk, const struct sk_buff *skb)
{
	struct dsm_incoming in;

	if (!dsm_skb_incoming(sk, skb, &in))
		return true;
	/* A queued packet may have lost its route. */
	in.group_route |= in.ipv4 && inet_addr_type(sock_net(sk), ip_hdr(skb)->daddr) == RTN_BROADCAST;
	return dsm_may_stay(sk, skb, &in);
}

/* Makes a datagram one that was damaged on its way. Its queue's lock is held. */
static void spoil(struct sk_buff *skb)
{
	/* Of one without data nothing is verified: it gets the last byte of its header, which it still has. */
	if (!skb->len && skb_headroom(skb))
		__skb_push(skb, 1);
#ifdef DSM_HAVE_UDP_CHECKSUM_COVERAGE
	/* Kernels with UDP-Lite sum this many bytes, and crash if a socket filter has left fewer. */
	UDP_SKB_CB(skb)->cscov = skb->len;
#endif
	skb->ip_summed = CHECKSUM_NONE;
	skb->csum_valid = 0;
	/* Whatever its data is, with one of these it does not come out even. */
	skb->csum = 0;
	if (!csum_fold(skb_checksum(skb, 0, skb->len, 0)))
		skb->csum = (__force __wsum)1;
#if BITS_PER_LONG == 64
	/* What UDP has noted of it when it was queued. */
	udp_skb_scratch(skb)->len = skb->len;
	udp_skb_scratch(skb)->csum_unnecessary = false;
#endif
}

/*
 * Gathers what may not stay. `at`: the bytes in front of it, as those count who look through the queue
 * (SO_PEEK_OFF), who then look on from the same place.
 */
static u32 gather(struct sock *sk, struct sk_buff_head *queue, struct sk_buff_head *gone, u32 *at)
{
	struct sk_buff *skb, *next;
	u32 n = 0;

	skb_queue_walk_safe(queue, skb, next) {
		const u32 len = skb->len;

		if (may_stay(sk, skb)) {
			*at += len;
			continue;
		}
		if (READ_ONCE(sk->sk_peek_off) >= (int)(*at + len))
			sk_peek_offset_bwd(sk, len);
		__skb_unlink(skb, queue);
		spoil(skb);
		__skb_queue_tail(gone, skb);
		dsm_count(DSM_COUNT_DATAGRAMS_WITHDRAWN);
		n++;
	}
	return n;
}

static u32 withdraw_udp(struct sock *sk)
{
	struct sk_buff_head *reader = &udp_sk(sk)->reader_queue;
	struct sk_buff_head gone;
	int size;
	u32 at = 0;
	u32 n = 0;

	if (skb_queue_empty_lockless(reader) && skb_queue_empty_lockless(&sk->sk_receive_queue))
		return 0;
	__skb_queue_head_init(&gone);
	rcu_read_lock();
	/* Whoever moves datagrams from the one to the other holds both locks, in this order. */
	spin_lock_bh(&reader->lock);
	spin_lock(&sk->sk_receive_queue.lock);
	n += gather(sk, reader, &gone, &at);
	n += gather(sk, &sk->sk_receive_queue, &gone, &at);
	skb_queue_splice(&gone, reader);
	spin_unlock(&sk->sk_receive_queue.lock);
	spin_unlock_bh(&reader->lock);
	rcu_read_unlock();
	if (!n)
		return 0;
	/* Whoever reads one of them before this has dropped it, reads it before the change holds. */
	sk->sk_prot->ioctl(sk, SIOCINQ, &size);
	/* By that, datagrams may have gone where a process that is about to wait has looked before. */
	if (!skb_queue_empty_lockless(reader))
		READ_ONCE(sk->sk_data_ready)(sk);
	return n;
}

static u32 withdraw_raw(struct sock *sk)
{
	struct sk_buff_head *queue = &sk->sk_receive_queue;
	struct sk_buff *skb, *next;
	struct sk_buff_head gone;
	u32 n = 0;

	if (skb_queue_empty_lockless(queue))
		return 0;
	__skb_queue_head_init(&gone);
	rcu_read_lock();
	spin_lock_bh(&queue->lock);
	skb_queue_walk_safe(queue, skb, next) {
		if (may_stay(sk, skb))
			continue;
		__skb_unlink(skb, queue);
		__skb_queue_tail(&gone, skb);
		dsm_count(DSM_COUNT_DATAGRAMS_WITHDRAWN);
		n++;
	}
	spin_unlock_bh(&queue->lock);
	rcu_read_unlock();
	__skb_queue_purge(&gone);
	return n;
}

/*
 * How many datagrams were taken back of those that a socket has queued; of another kind of socket, none. Takes
 * as long as what its buffer holds. Process context.
 */
u32 dsm_queue_withdraw(struct sock *sk)
{
	if (!dsm_is_inet(sk))
		return 0;
	if (dsm_is_udp(sk))
		return withdraw_udp(sk);
	/* Others, as SCTP, guard their queue by another lock than its own. */
	return dsm_is_raw(sk) ? withdraw_raw(sk) : 0;
}
