// SPDX-License-Identifier: GPL-2.0
/*
 * Holds the SYN to an address that only a rule with names could allow, until the manager has loaded what it knows about that
 * address. So connect() itself never waits for the manager. A worker asks, and then has the SYN checked again.
 */
#include <linux/hash.h>
#include <linux/slab.h>
#include <linux/workqueue.h>
#include <net/dst.h>
#include <net/tcp.h>

#include "commands.h"
#include "gate.h"
#include "shim.h"

/* Each held SYN occupies a worker, so one zone gets an eighth of them. Zones whose ScIDs have the same hash share those. */
#define SYN_WORKERS 512
#define SYNS_OF_ZONE (SYN_WORKERS / 8)
#define SYN_ZONE_BITS 8

struct held_syn {
	struct work_struct work;
	struct nf_hook_state state;	/* with references on its socket, device and namespace */
	struct sk_buff *skb;
	u32 scid;
	u8 address[16];
	u32 pid;			/* of the process that connects, for the audit; 0 if a timer has sent the SYN */
	u8 comm[DSM_COMM_LEN];
};

static struct workqueue_struct *syn_workers;
static atomic_t held_syns[1 << SYN_ZONE_BITS];

int dsm_syn_init(void)
{
	syn_workers = alloc_workqueue("dsm-syn", WQ_UNBOUND, SYN_WORKERS);
	return syn_workers ? 0 : -ENOMEM;
}

/* After the hooks are unregistered. Sleeps. */
void dsm_syn_exit(void)
{
	destroy_workqueue(syn_workers);
}

/* Sends or frees the packet, and returns whether the connection is denied. Under the socket's lock and rcu_read_lock. */
static bool send_held_syn(struct held_syn *syn)
{
	struct sock *sk = syn->state.sk;
	unsigned int verdict = NF_DROP;

	/* The process may have given up or connected anew. During a replacement, TCP repeats the SYN for the successor. */
	if (sk->sk_state == TCP_SYN_SENT && ntohl(tcp_hdr(syn->skb)->seq) == tcp_sk(sk)->snd_una &&
	    !static_branch_unlikely(&dsm_handing_over))
		verdict = dsm_departs_again(syn->skb, &syn->state);
	if (verdict == NF_ACCEPT)
		syn->state.okfn(syn->state.net, sk, syn->skb);
	else if ((verdict & NF_VERDICT_MASK) == NF_DROP)
		kfree_skb(syn->skb);
	return verdict == (unsigned int)NF_DROP_ERR(-ECONNREFUSED);
}

static void release_syn(struct work_struct *work)
{
	struct held_syn *syn = container_of(work, struct held_syn, work);
	struct sock *sk = syn->state.sk;
	bool is_denied;

	dsm_hosts_ask(syn->scid, syn->address);
	lock_sock(sk);
	local_bh_disable();
	rcu_read_lock();
	is_denied = send_held_syn(syn);
	rcu_read_unlock();
	local_bh_enable();
	release_sock(sk);
	if (is_denied)
		tcp_abort(sk, EACCES);
	atomic_dec(&held_syns[hash_32(syn->scid, SYN_ZONE_BITS)]);
	dev_put(syn->state.out);
	sock_put(sk);
	put_net(syn->state.net);
	kfree(syn);
}

/* Takes a SYN from LOCAL_OUT, where its socket is locked. False if it cannot be held. */
bool dsm_syn_hold(const struct dsm_outgoing *out, u32 scid, const u8 *address)
{
	atomic_t *count = &held_syns[hash_32(scid, SYN_ZONE_BITS)];
	struct held_syn *syn = NULL;

	if (atomic_inc_return(count) <= SYNS_OF_ZONE && out->sender == DSM_SENDER_CONNECTING && skb_dst_force(out->skb))
		syn = kzalloc(sizeof(*syn), GFP_ATOMIC | __GFP_NOWARN);
	if (!syn || !maybe_get_net(out->state->net)) {
		kfree(syn);
		atomic_dec(count);
		return false;
	}
	syn->state = *out->state;
	syn->state.sk = (struct sock *)out->sk;
	syn->skb = out->skb;
	syn->scid = scid;
	memcpy(syn->address, address, sizeof(syn->address));
	if (in_task())
		syn->pid = dsm_audit_current(syn->comm);
	sock_hold(syn->state.sk);
	dev_hold(syn->state.out);
	INIT_WORK(&syn->work, release_syn);
	queue_work(syn_workers, &syn->work);
	return true;
}

/* If the running task checks a held SYN, gives the id and name of the process that has sent it. */
bool dsm_syn_sender(u32 *pid, u8 *comm)
{
	struct work_struct *work = current_work();
	const struct held_syn *syn;

	if (!work || work->func != release_syn)
		return false;
	syn = container_of(work, struct held_syn, work);
	*pid = syn->pid;
	memcpy(comm, syn->comm, DSM_COMM_LEN);
	return true;
}
