// SPDX-License-Identifier: GPL-2.0
/*
 * Registers the generic netlink family, passes its requests to Rust, and builds and sends messages for Rust.
 *
 * Rust declares the operations and the formats of their attributes, and the netlink core validates requests against those.
 * The operations have no permission flag, since the core has none for CAP_MAC_ADMIN: dsm/netlink/dispatch.rs checks the sender.
 */
#include <linux/capability.h>
#include <linux/module.h>
#include <linux/netlink.h>
#include <linux/rcupdate.h>
#include <linux/workqueue.h>
#include <net/genetlink.h>

#include "commands.h"
#include "shim.h"

/* Filled in before the registration. An operation has one entry for plain requests, one for dumps, or both. */
static struct genl_split_ops ops[48] __ro_after_init;
/* For each entry, the formats of its attributes, by number. */
static struct nla_policy attribute_policies[ARRAY_SIZE(ops)][8] __ro_after_init;

/* The netlink core cannot require CAP_MAC_ADMIN for joining a group. CAP_SYS_ADMIN is the strongest that it offers. */
static const struct genl_multicast_group groups[] = {
	[DSM_NL_GROUP_AUDIT] = { .name = "audit", .flags = GENL_MCAST_CAP_SYS_ADMIN },
	[DSM_NL_GROUP_CONTAINERS] = { .name = "containers", .flags = GENL_MCAST_CAP_SYS_ADMIN },
	[DSM_NL_GROUP_KEYS] = { .name = "keys", .flags = GENL_MCAST_CAP_SYS_ADMIN },
	[DSM_NL_GROUP_HOSTS] = { .name = "hosts", .flags = GENL_MCAST_CAP_SYS_ADMIN },
	[DSM_NL_GROUP_RECORDS] = { .name = "records", .flags = GENL_MCAST_CAP_SYS_ADMIN },
};

static struct genl_family family __ro_after_init = {
	.name = "dsi",
	.version = 1,
	.netnsok = true,
	.parallel_ops = true,
	.module = THIS_MODULE,
	.split_ops = ops,
	.mcgrps = groups,
	.n_mcgrps = ARRAY_SIZE(groups),
};

/*
 * Whether events can be sent. Hooks run, and produce events, before the family is registered and after it is unregistered.
 * Setting the flag publishes the ids that the kernel has given to the family and its groups. Clearing it publishes is_closed,
 * and an RCU grace period passes before the family is unregistered.
 */
static bool registered;
/* Distinguishes "no longer registered" from "not yet registered". */
static bool is_closed;

/* Requests ------------------------------------------------------------------------------- */

static int on_request(struct sk_buff *skb, struct genl_info *info)
{
	return dsm_nl_on_request(info, skb, genl_info_net(info), info->snd_portid, info->genlhdr->cmd,
				 genlmsg_data(info->genlhdr), genlmsg_len(info->genlhdr));
}

/* Where the pointer to Rust's state of a dump is kept between the kernel's calls. */
static void **dump_state(struct netlink_callback *cb)
{
	return (void **)cb->ctx;
}

static int on_dump_start(struct netlink_callback *cb)
{
	const struct genl_info *info = genl_info_dump(cb);

	return dsm_nl_on_dump_start(info, cb->skb, info->genlhdr->cmd, dump_state(cb));
}

/* Fills a buffer with messages. The kernel calls this again until the buffer stays empty. */
static int on_dump(struct sk_buff *skb, struct netlink_callback *cb)
{
	const struct genl_info *info = genl_info_dump(cb);
	void *header;

	while ((header = genlmsg_put(skb, info->snd_portid, info->snd_seq, &family, NLM_F_MULTI, info->genlhdr->cmd))) {
		if (!dsm_nl_on_dump_next(*dump_state(cb), skb)) {
			genlmsg_cancel(skb, header);
			break;
		}
		genlmsg_end(skb, header);
	}
	return skb->len;
}

static int on_dump_done(struct netlink_callback *cb)
{
	dsm_nl_on_dump_done(*dump_state(cb));
	return 0;
}

/* Whether both the sender of a request and the process that opened its socket have CAP_MAC_ADMIN. */
bool dsm_nl_capable(const struct sk_buff *request)
{
	return netlink_capable(request, CAP_MAC_ADMIN);
}

/* Whether the running process has CAP_MAC_ADMIN. Security modules do not log a denial. */
bool dsm_nl_capable_noaudit(void)
{
	return ns_capable_noaudit(&init_user_ns, CAP_MAC_ADMIN);
}

/* Fills in the extended acknowledgement. `bad` is an attribute of the request, or NULL. `missing` is a number, or 0. */
void dsm_nl_set_error(const struct genl_info *info, const u8 *text, int len, const void *bad, u16 missing)
{
	NL_SET_ERR_MSG_FMT(info->extack, "%.*s", len, text);
	NL_SET_BAD_ATTR(info->extack, bad);
	NL_SET_ERR_ATTR_MISS(info->extack, NULL, missing);
}

/* Messages ------------------------------------------------------------------------------- */

/*
 * Allocates a message with room for `size` bytes of attributes: the reply to the request `info`, or an event if that is NULL.
 * Returns NULL if memory is short. Unless `may_sleep`, call it under rcu_read_lock, for the allocator's locks (see mem.c).
 */
struct sk_buff *dsm_nl_new(const struct genl_info *info, u8 cmd, size_t size, bool may_sleep)
{
	struct sk_buff *message = genlmsg_new(size, may_sleep ? GFP_KERNEL : GFP_ATOMIC | __GFP_NOWARN);

	/* This cannot fail: genlmsg_new() adds room for the headers. */
	if (message)
		genlmsg_put(message, info ? info->snd_portid : 0, info ? info->snd_seq : 0, &family, 0, cmd);
	return message;
}

void dsm_nl_free(struct sk_buff *message)
{
	nlmsg_free(message);
}

/* Appends an attribute and returns its payload, which is not initialized. NULL if it does not fit. */
static u8 *reserve_attribute(struct sk_buff *message, u16 type, size_t len)
{
	struct nlattr *attr = len <= U16_MAX - NLA_HDRLEN ? nla_reserve(message, type, len) : NULL;

	return attr ? nla_data(attr) : NULL;
}

/* Appends an attribute. With `is_text`, a terminating zero follows the bytes. */
int dsm_nl_put(struct sk_buff *message, u16 type, const u8 *bytes, size_t len, bool is_text)
{
	u8 *payload = reserve_attribute(message, type, len + is_text);

	if (!payload)
		return -EMSGSIZE;
	memcpy(payload, bytes, len);
	if (is_text)
		payload[len] = '\0';
	return 0;
}

/* Appends an attribute with bytes of a packet. After an error the message must not be sent. */
int dsm_nl_put_packet(struct sk_buff *message, u16 type, const struct sk_buff *packet, int offset, u32 len)
{
	u8 *payload = reserve_attribute(message, type, len);

	return payload && !skb_copy_bits(packet, offset, payload, len) ? 0 : -EMSGSIZE;
}

/* Opens a nested attribute, which holds all that is appended until dsm_nl_nest_end(). */
int dsm_nl_nest_start(struct sk_buff *message, u16 type, struct nlattr **nest)
{
	*nest = nla_nest_start(message, type);
	return *nest ? 0 : -EMSGSIZE;
}

void dsm_nl_nest_end(struct sk_buff *message, struct nlattr *nest)
{
	nla_nest_end(message, nest);
}

/* The attributes that have been appended to a message of dsm_nl_new(). */
const u8 *dsm_nl_attributes(const struct sk_buff *message, size_t *len)
{
	*len = message->len - NLMSG_HDRLEN - GENL_HDRLEN;
	return message->data + NLMSG_HDRLEN + GENL_HDRLEN;
}

/* Writes the final length into the header. */
static struct sk_buff *finish_message(struct sk_buff *message)
{
	nlmsg_end(message, nlmsg_hdr(message));
	return message;
}

/* Sends a reply, and consumes it. Sleeps. */
int dsm_nl_reply(struct sk_buff *message, const struct genl_info *info)
{
	return genlmsg_unicast(genl_info_net(info), finish_message(message), info->snd_portid);
}

/* Sends an event to one socket, and consumes it. Process context or softirq. */
int dsm_nl_unicast(struct sk_buff *message, struct net *net, u32 portid)
{
	int ret;

	/* With softirqs enabled, netlink_unicast() would allocate with GFP_KERNEL. */
	local_bh_disable();
	ret = genlmsg_unicast(net, finish_message(message), portid);
	local_bh_enable();
	return ret;
}

/* Sends an event to a group, and consumes it. -ESRCH if the group has no listener, -ENODEV once the family is unregistered. */
int dsm_nl_multicast(struct sk_buff *message, u32 group)
{
	guard(rcu)();
	if (!smp_load_acquire(&registered)) {
		nlmsg_free(message);
		return READ_ONCE(is_closed) ? -ENODEV : -ESRCH;
	}
	/* The message may have been allocated before the family had its id. */
	nlmsg_hdr(message)->nlmsg_type = family.id;
	return genlmsg_multicast(&family, finish_message(message), 0, group, GFP_ATOMIC);
}

bool dsm_nl_has_listeners(u32 group)
{
	guard(rcu)();
	return smp_load_acquire(&registered) && genl_has_listeners(&family, &init_net, group);
}

/* Batches -------------------------------------------------------------------------------- */

/* Runs the sweep of a batch that its sender has not ended. While the module is being replaced, it retries each second. */
static void sweep_unfinished(struct work_struct *work)
{
	if (dsm_command_enter()) {
		dsm_nl_on_sweep();
		dsm_command_leave();
	} else {
		queue_delayed_work(system_long_wq, to_delayed_work(work), HZ);
	}
}

static DECLARE_DELAYED_WORK(batch_timeout, sweep_unfinished);

/* Schedules that sweep, or moves it if it is already scheduled. */
void dsm_nl_schedule_sweep(u32 seconds)
{
	mod_delayed_work(system_long_wq, &batch_timeout, seconds * HZ);
}

/* Registration --------------------------------------------------------------------------- */

/* When a socket is closed, its policy transaction, its batch and its capture end. */
static int on_netlink(struct notifier_block *block, unsigned long event, void *data)
{
	const struct netlink_notify *notify = data;

	if (event == NETLINK_URELEASE && notify->protocol == NETLINK_GENERIC) {
		dsm_nl_on_release(notify->net, notify->portid);
		dsm_capture_release(notify->net, notify->portid);
	}
	return NOTIFY_DONE;
}

static struct notifier_block netlink_block = {
	.notifier_call = on_netlink,
};

/* Declares an operation. The kernel requires ascending numbers, and an operation's plain request before its dump. */
int dsm_nl_add_operation(u8 cmd, bool is_dump)
{
	const struct genl_split_ops plain = { .cmd = cmd, .flags = GENL_CMD_CAP_DO, .doit = on_request };
	const struct genl_split_ops dump = {
		.cmd = cmd, .flags = GENL_CMD_CAP_DUMP, .start = on_dump_start, .dumpit = on_dump, .done = on_dump_done,
	};

	if (family.n_split_ops >= ARRAY_SIZE(ops))
		return -ENOSPC;
	ops[family.n_split_ops++] = is_dump ? dump : plain;
	return 0;
}

/*
 * Lets the operation that was declared last accept an attribute: an unsigned integer of `width` bytes, or a binary one if that
 * is 0. Unless `max` is 0, the integer's value or the binary's length must be from `min` to `max`.
 */
int dsm_nl_add_attribute(u16 type, u8 width, u8 min, u8 max)
{
	const unsigned int last = family.n_split_ops - 1;
	struct nla_policy *format;

	if (last >= ARRAY_SIZE(ops) || type >= ARRAY_SIZE(attribute_policies[0]))
		return -ENOSPC;
	format = &attribute_policies[last][type];
	format->type = width == 1 ? NLA_U8 : width == 2 ? NLA_U16 : width == 4 ? NLA_U32 : width == 8 ? NLA_U64 : NLA_BINARY;
	format->validation_type = max ? NLA_VALIDATE_RANGE : NLA_VALIDATE_NONE;
	format->min = min;
	format->max = max;
	ops[last].policy = attribute_policies[last];
	if (type > ops[last].maxattr)
		ops[last].maxattr = type;
	return 0;
}

/* Registers the family with the declared operations. Call it at the end of the module's init: commands can arrive at once. */
int dsm_nl_register(void)
{
	int ret = netlink_register_notifier(&netlink_block);

	if (ret)
		return ret;
	ret = genl_register_family(&family);
	if (ret) {
		netlink_unregister_notifier(&netlink_block);
		return ret;
	}
	smp_store_release(&registered, true);
	return 0;
}

/* When it returns, no command is running and no event is being sent. A replaced module calls it again when it is unloaded. */
void dsm_nl_unregister(void)
{
	if (is_closed)
		return;
	WRITE_ONCE(is_closed, true);
	smp_store_release(&registered, false);
	synchronize_rcu();
	genl_unregister_family(&family);
	dsm_capture_stop();
	netlink_unregister_notifier(&netlink_block);
	/* A pending sweep can be dropped: a module that replaces this one sweeps after it has taken over. */
	cancel_delayed_work_sync(&batch_timeout);
}

const char *dsm_module_version(void)
{
	return THIS_MODULE->version ?: "";
}

MODULE_VERSION("2.0.0");
