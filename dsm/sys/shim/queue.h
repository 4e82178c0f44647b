/* SPDX-License-Identifier: GPL-2.0 */
/* Datagrams that lie in sockets' queues. Process context. */
#ifndef DSM_SYS_QUEUE_H
#define DSM_SYS_QUEUE_H

#include <linux/types.h>

struct dsm_packet;
struct sock;

u32 dsm_queue_withdraw(struct sock *sk);

/* In entry/packet.rs: whether a datagram may be read that lies in the queue. Under rcu_read_lock and the queue's lock. */
bool dsm_may_stay(const struct sock *sk, const struct dsm_packet *packet, bool ipv4);

#endif
