/* SPDX-License-Identifier: GPL-2.0 */
/* What Rust needs to record flows, processes and sockets, and to capture packets. */
#ifndef DSM_SYS_RECORDS_H
#define DSM_SYS_RECORDS_H

#include <linux/types.h>

struct sk_buff;
struct sock;

#define DSM_COMM_LEN 16 /* TASK_COMM_LEN */
#define DSM_PROCESS_TEXT 256

/* Padded with zeros. */
struct dsm_process_texts {
	u8 comm[DSM_COMM_LEN];
	u8 program[DSM_PROCESS_TEXT];
	u8 cgroup[DSM_PROCESS_TEXT];
};

/* In host order; an IPv4 address is mapped. */
struct dsm_socket_info {
	u64 local[2];
	u64 peer[2];
	u64 inode;
	/* The local verification tag of an SCTP association. */
	u32 tag;
	u16 port;
	u16 peer_port;
	u8 protocol;
	u8 state;
};

/* describe.c */
u32 dsm_acting_pid(void);
u64 dsm_acting_process(u64 *instance);
void dsm_describe_process(struct dsm_process_texts *texts);
void dsm_describe_socket(const struct sock *sk, struct dsm_socket_info *info);

/* drops.c */
int dsm_drops_watch(void);
void dsm_drops_unwatch(void);

/* In dsm/entry/records.rs. Under rcu_read_lock. */
void dsm_on_unanswered(const struct sk_buff *skb, const u8 *bytes, u32 len, bool ipv4, bool filtered, u64 tag);
bool dsm_is_of_zone(const struct sock *sk, bool sends_datagram, u32 scid);

#endif
