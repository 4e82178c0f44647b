// SPDX-License-Identifier: GPL-2.0
/*
 * Copies DNS replies to the manager, and lets a process wait until the manager has read them. Both use one multicast group,
 * so a question follows the replies that its process has seen. No reply is delayed or changed.
 */
#include <linux/hash.h>
#include <net/tcp.h>
#include <net/udp.h>

#include "commands.h"
#include "count.h"
#include "shim.h"

/* The most bytes in one message. A segment takes several, and a datagram is cut. */
#define REPLY_PIECE 16000
/* 3 s. The manager answers within one. */
#define HOST_ROUNDS 12
#define MOST_WAITING 1024

/* The manager has let a question time out, and has not answered one since. */
static bool is_unresponsive;

/*
 * One zone must not fill the manager's socket, so each has a share of 1 MB in every eighth of a second. A message counts for at
 * least 1 kB. Zones whose ScIDs have the same hash have one share.
 */
#define SHARE (1 << 20)
#define SHARE_BITS 8
static struct share {
	unsigned long period;
	atomic_long_t spent;
} shares[1 << SHARE_BITS];

static bool fits_share(u32 scid, u32 len)
{
	struct share *share = &shares[hash_32(scid, SHARE_BITS)];
	const unsigned long period = jiffies / (HZ / 8);

	/* A race only makes one share a little larger. */
	if (READ_ONCE(share->period) != period) {
		WRITE_ONCE(share->period, period);
		atomic_long_set(&share->spent, 0);
	}
	return atomic_long_add_return(max(len, 1024U), &share->spent) <= SHARE;
}

void dsm_hosts_watch(bool watch)
{
	assign_bit(DSM_TAP_DNS, &dsm_taps, watch);
}

/* Sends `len` bytes of a reply, from offset `at` on. For TCP it adds their place in the stream. */
static int send_piece(const struct sock *sk, const struct sk_buff *skb, const struct dsm_reply *reply, u32 at, u32 len)
{
	const bool contained = !dsm_in_host_namespace(sk);
	const struct tcphdr *th = tcp_hdr(skb);
	u32 sequence;

	if (sk->sk_protocol != IPPROTO_TCP)
		return dsm_nl_send_dns_reply(reply, skb, at, len, contained, NULL, false);
	sequence = ntohl(th->seq) + th->syn + at - __tcp_hdrlen(th);
	return dsm_nl_send_dns_reply(reply, skb, at, len, contained, &sequence, th->syn && at == __tcp_hdrlen(th));
}

/* A TCP or UDP socket may receive this packet from port 53. Its data starts at the transport header. Under rcu_read_lock. */
void dsm_hosts_copy(struct sock *sk, struct sk_buff *skb)
{
	const bool is_segment = sk->sk_protocol == IPPROTO_TCP;
	u32 at = is_segment ? tcp_hdrlen(skb) : sizeof(struct udphdr);
	struct dsm_incoming in __uninitialized;
	struct dsm_reply reply = {};

	/* A user who owns a network namespace can make any packet arrive in it. */
	if (sock_net(sk)->user_ns != &init_user_ns || !dsm_nl_has_listeners(DSM_NL_GROUP_HOSTS))
		return;
	if (at >= skb->len && !(is_segment && tcp_hdr(skb)->syn))
		return;
	if (!dsm_skb_incoming(sk, skb, &in) || !dsm_on_dns_reply(sk, skb, &in, &reply))
		return;
	/* What comes over loopback without a label is not from the machine that its address names. */
	if (reply.outside && skb->skb_iif == LOOPBACK_IFINDEX)
		return;
	if (is_segment ? tcp_checksum_complete(skb) : udp_lib_checksum_complete(skb))
		return;
	do {
		const u32 len = min_t(u32, skb->len - at, REPLY_PIECE);

		if (!fits_share(reply.scid, len) || send_piece(sk, skb, &reply, at, len))
			dsm_count_one(DSM_COUNT_DNS_LOST);
		at += len;
	} while (is_segment && at < skb->len);
}

/* Waits until the manager has loaded what it knows about a zone's address of 16 bytes, unless it is gone or stuck. Sleeps. */
void dsm_hosts_ask(u32 scid, const u8 *address)
{
	struct dsm_question question;
	int rounds = dsm_question_open(&question, scid) < MOST_WAITING ? HOST_ROUNDS : 0;

	while (rounds && dsm_nl_send_host_question(question.id, scid, address) != -ESRCH && !READ_ONCE(is_unresponsive) &&
	       !dsm_question_wait(&question)) {
		if (!--rounds) {
			WRITE_ONCE(is_unresponsive, true);
			dsm_count_one(DSM_COUNT_HOST_TIMEOUTS);
		}
	}
	dsm_question_close(&question);
}

/* The manager has answered a question. An answer that comes too late still shows that it responds again. */
void dsm_hosts_answer(u64 id)
{
	WRITE_ONCE(is_unresponsive, false);
	dsm_question_answer(id, 0);
}
