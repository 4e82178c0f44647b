/* SPDX-License-Identifier: GPL-2.0 */
/* Datagrams that lie in sockets' queues. Process context. */
#ifndef DSM_SYS_QUEUE_H
#define DSM_SYS_QUEUE_H

#include <linux/types.h>

struct dsm_incoming;
struct sk_buff;
struct sock;

u32 dsm_queue_withdraw(struct sock *sk);

/* In entry/packet.rs: whether a datagram may be read that lies in the queue. Under rcu_read_lock and the queue's lock. */
bool dsm_may_stay(const struct sock *sk, const struct sk_buff *skb, const struct dsm_incoming *in);

#endif
