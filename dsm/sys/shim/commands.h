/* SPDX-License-Identifier: GPL-2.0 */
/* What the files that exchange messages with the manager need from each other. Not for Rust. */
#ifndef DSM_SYS_COMMANDS_H
#define DSM_SYS_COMMANDS_H

#include <linux/completion.h>
#include <net/genetlink.h>

/* genl.c */
int dsm_nl_unicast(struct sk_buff *message, struct net *net, u32 portid);

/* known.c: one bit for each feature that must see arriving packets: a capture, DNS replies, the check for plaintext. */
enum { DSM_TAP_CAPTURE, DSM_TAP_DNS, DSM_TAP_PLAINTEXT };
extern unsigned long dsm_taps;

/* question.c */
struct dsm_question {
	struct list_head link;
	struct completion answered;
	u64 id;
	u32 zone;
	u32 answer;
};

unsigned int dsm_question_open(struct dsm_question *question, u32 zone);
bool dsm_question_wait(struct dsm_question *question);
u32 dsm_question_close(struct dsm_question *question);

/* hosts.c */
void dsm_hosts_copy(struct sock *sk, struct sk_buff *skb);

/* syn.c */
int dsm_syn_init(void);
void dsm_syn_exit(void);
bool dsm_syn_sender(u32 *pid, u8 *comm);

/* output.c */
unsigned int dsm_departs_again(struct sk_buff *skb, const struct nf_hook_state *state);

/* capture.c */
extern bool dsm_capturing;
void dsm_capture_release(const struct net *net, u32 portid);
void dsm_capture_stop(void);
void dsm_capture(const struct sock *sk, const struct sk_buff *skb, bool outgoing);

#endif
