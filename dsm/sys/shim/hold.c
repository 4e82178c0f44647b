// SPDX-License-Identifier: GPL-2.0
/*
 * Holds packets while the manager fetches their receiver's key, and sends them again. Which packets wait is decided in
 * state/fetching.rs. NFQUEUE cannot do this, since it needs a listener in every network namespace.
 */
#include <linux/llist.h>
#include <linux/netfilter_bridge.h>
#include <linux/netfilter_ipv4.h>
#include <linux/netfilter_ipv6.h>
#include <linux/skbuff.h>
#include <linux/slab.h>
#include <linux/workqueue.h>
#include <net/dst.h>
#include <net/net_namespace.h>

#include "commands.h"
#include "count.h"
#include "shim.h"

#define MAX_PACKETS 4096
/* Enough for three failed probes and a tunnel. */
#define TIMEOUT (15 * HZ)
/* How often the worker checks the held packets, and how often it repeats a request. */
#define POLL msecs_to_jiffies(10)
#define REPEAT HZ

struct held {
	struct llist_node arrival;
	struct list_head link;
	struct sk_buff *skb;
	struct net *net;
	unsigned long deadline;
	u32 snid;
	bool ipv4;
};

static void run(struct work_struct *work);

static DECLARE_DELAYED_WORK(hold_work, run);
static LLIST_HEAD(arrivals);
static atomic_t count;

/* Only the worker uses these. */
static LIST_HEAD(waiting);
static u16 wanted[1024];
static size_t wanted_count;
static unsigned long asked_at;

/* A packet that a bridge is sending has no route by which it could be sent again. */
bool dsm_is_bridged(const struct sk_buff *skb)
{
#if IS_ENABLED(CONFIG_BRIDGE_NETFILTER)
	return nf_bridge_get_physoutif(skb);
#else
	return false;
#endif
}

/* Takes a packet from POST_ROUTING. False if it cannot be held; the manager is asked for the key either way. */
bool dsm_hold_packet(struct sk_buff *skb, const struct nf_hook_state *state, u32 snid)
{
	struct held *held = NULL;
	bool is_taken;

	if (atomic_inc_return(&count) <= MAX_PACKETS && !dsm_is_bridged(skb) && skb_dst_force(skb))
		held = kmalloc(sizeof(*held), GFP_ATOMIC | __GFP_NOWARN);
	is_taken = held && maybe_get_net(state->net);
	if (is_taken) {
		*held = (struct held){
			.skb = skb,
			.net = state->net,
			.deadline = jiffies + TIMEOUT,
			.snid = snid,
			.ipv4 = state->pf == NFPROTO_IPV4,
		};
		/* Any other device may be deleted meanwhile. The output function sets it again. */
		skb->dev = state->net->loopback_dev;
		llist_add(&held->arrival, &arrivals);
	} else {
		kfree(held);
		atomic_dec(&count);
	}
	dsm_count_one(is_taken ? DSM_COUNT_OUT_HELD : DSM_COUNT_OUT_HOLD_FAILED);
	mod_delayed_work(system_long_wq, &hold_work, 0);
	return is_taken;
}

static int reroute(const struct held *held)
{
#if IS_ENABLED(CONFIG_IPV6)
	if (!held->ipv4)
		return ip6_route_me_harder(held->net, held->skb->sk, held->skb);
#endif
	return ip_route_me_harder(held->net, held->skb->sk, held->skb, RTN_UNSPEC);
}

static void forget(struct held *held)
{
	list_del(&held->link);
	atomic_dec(&count);
	put_net(held->net);
	kfree(held);
	cond_resched();
}

/* The packet passes POST_ROUTING again. It keeps its route, unless the manager has added one into the tunnel. */
static void release(struct held *held)
{
	struct sk_buff *skb = held->skb;
	struct dst_entry *old = dst_clone(skb_dst(skb));

	local_bh_disable();
	rcu_read_lock();
	if (!reroute(held) && dsm_is_tunnel(skb_dst_dev(skb))) {
		dst_release(old);
		/* Its size was chosen for the old route. */
		skb->ignore_df = 1;
	} else {
		skb_dst_drop(skb);
		skb_dst_set(skb, old);
	}
	dst_output(held->net, skb->sk, skb);
	rcu_read_unlock();
	local_bh_enable();
	forget(held);
}

static void take_arrivals(void)
{
	struct held *held, *next;

	llist_for_each_entry_safe(held, next, llist_reverse_order(llist_del_all(&arrivals)), arrival)
		list_add_tail(&held->link, &waiting);
}

static void run(struct work_struct *work)
{
	struct held *held, *next;

	take_arrivals();
	if (dsm_hold_take_news() || !time_in_range(jiffies, asked_at, asked_at + REPEAT - 1)) {
		asked_at = jiffies;
		wanted_count = dsm_hold_wanted(wanted, ARRAY_SIZE(wanted));
		if (wanted_count)
			dsm_nl_send_keys_wanted(wanted, wanted_count);
	}
	/* In two passes, so that a node's packets keep their order. */
	list_for_each_entry(held, &waiting, link)
		dsm_hold_refresh(held->snid, time_after(jiffies, held->deadline));
	list_for_each_entry_safe(held, next, &waiting, link)
		if (!dsm_hold_is_awaited(held->snid))
			release(held);
	if (!list_empty(&waiting) || wanted_count)
		queue_delayed_work(system_long_wq, &hold_work, list_empty(&waiting) ? REPEAT : POLL);
}

/* After the hooks are unregistered. A successor holds the packets again. Without one, nothing would check them. Sleeps. */
void dsm_hold_stop(void)
{
	struct held *held, *next;

	cancel_delayed_work_sync(&hold_work);
	take_arrivals();
	list_for_each_entry_safe(held, next, &waiting, link) {
		if (READ_ONCE(dsm_param_retired)) {
			release(held);
		} else {
			kfree_skb(held->skb);
			forget(held);
		}
	}
}
