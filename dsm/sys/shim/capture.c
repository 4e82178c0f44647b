// SPDX-License-Identifier: GPL-2.0
/*
 * Copies the packets of one zone's TCP and UDP sockets to a netlink socket. A packet is selected by its socket, never by
 * its addresses, so no other zone's packets are copied. The outgoing hook exists only during a capture.
 */
#include <linux/netfilter.h>
#include <linux/netfilter_ipv4.h>
#include <linux/udp.h>
#include <net/inet_sock.h>

#include "commands.h"
#include "count.h"
#include "inet.h"
#include "shim.h"

/* Serializes start and stop. */
static DEFINE_MUTEX(lock);

/* Set after `capture` is filled in. Cleared, and a grace period awaited, before that changes. */
bool dsm_capturing;

static struct {
	/* The owner's socket keeps it alive, and ends the capture when it is closed. */
	struct net *net;
	u32 owner;
	u32 receiver;
	u32 scid;
	u32 snap_length;
} capture;

static bool send(const struct sk_buff *skb, bool outgoing)
{
	const int start = skb_network_offset(skb);
	const u32 length = skb->len - start;
	struct sk_buff *message = dsm_nl_packet_event(skb, start, min(length, capture.snap_length), length, outgoing);

	return message && !dsm_nl_unicast(message, capture.net, capture.receiver);
}

/* A full socket sends this packet, or may receive it. */
void dsm_capture(const struct sock *sk, const struct sk_buff *skb, bool outgoing)
{
	const bool sends_datagram = outgoing && dsm_is_udp(sk);

	/* A tunnel such as L2TP sends the packets of all zones through its daemon's socket. */
	if (!(dsm_is_mediated(sk) || dsm_is_sctp(sk)) || (sends_datagram && READ_ONCE(udp_sk(sk)->encap_type)))
		return;
	guard(rcu)();
	if (smp_load_acquire(&dsm_capturing) && dsm_is_of_zone(sk, sends_datagram, capture.scid) && !send(skb, outgoing))
		dsm_count_one(DSM_COUNT_CAPTURE_LOST);
}

static unsigned int capture_outgoing(void *priv, struct sk_buff *skb, const struct nf_hook_state *state)
{
	/* IPVS passes a local packet on without its socket in the state. */
	struct sock *sk = sk_to_full_sk(state->sk ?: dsm_by_ipvs(skb) ? skb->sk : NULL);

	if (sk && !skb->skb_iif && sk_fullsock(sk))
		dsm_capture(sk, skb, true);
	return NF_ACCEPT;
}

/* Before source NAT, so that both directions show the socket's own address. */
static const struct nf_hook_ops hooks[] = {
	{ .hook = capture_outgoing, .pf = NFPROTO_IPV4, .hooknum = NF_INET_POST_ROUTING, .priority = NF_IP_PRI_FIRST },
#if IS_ENABLED(CONFIG_IPV6)
	{ .hook = capture_outgoing, .pf = NFPROTO_IPV6, .hooknum = NF_INET_POST_ROUTING, .priority = NF_IP_PRI_FIRST },
#endif
};

static int hooks_init(struct net *net)
{
	return nf_register_net_hooks(net, hooks, ARRAY_SIZE(hooks));
}

static void hooks_exit(struct net *net)
{
	nf_unregister_net_hooks(net, hooks, ARRAY_SIZE(hooks));
}

static struct pernet_operations hooks_ops = { .init = hooks_init, .exit = hooks_exit };

/* Starts a capture that the sender of the request `info` owns. -EBUSY if one is running. Sleeps. */
int dsm_capture_start(const struct genl_info *info, u32 receiver, u32 scid, u32 snap_length)
{
	int ret;

	guard(mutex)(&lock);
	if (dsm_capturing)
		return -EBUSY;
	ret = register_pernet_subsys(&hooks_ops);
	if (ret)
		return ret;
	WRITE_ONCE(capture.net, genl_info_net(info));
	WRITE_ONCE(capture.owner, info->snd_portid);
	WRITE_ONCE(capture.receiver, receiver);
	capture.scid = scid;
	capture.snap_length = snap_length;
	smp_store_release(&dsm_capturing, true);
	set_bit(DSM_TAP_CAPTURE, &dsm_taps);
	return 0;
}

static void stop(void)
{
	lockdep_assert_held(&lock);
	if (!dsm_capturing)
		return;
	clear_bit(DSM_TAP_CAPTURE, &dsm_taps);
	WRITE_ONCE(dsm_capturing, false);
	unregister_pernet_subsys(&hooks_ops);
	synchronize_net();
}

static bool is_of_capture(const struct net *net, u32 portid)
{
	return net == READ_ONCE(capture.net) &&
	       (portid == READ_ONCE(capture.owner) || portid == READ_ONCE(capture.receiver));
}

/* A generic netlink socket is closed. Sleeps. */
void dsm_capture_release(const struct net *net, u32 portid)
{
	/* Other sockets do not wait for the lock, under which network namespaces are locked. */
	if (!is_of_capture(net, portid))
		return;
	guard(mutex)(&lock);
	if (is_of_capture(net, portid))
		stop();
}

/* No command may run any more. Sleeps. */
void dsm_capture_stop(void)
{
	guard(mutex)(&lock);
	stop();
}
