/* SPDX-License-Identifier: GPL-2.0 */
/*
 * The interface between the shim and Rust for the generic netlink family. The numbers of operations and attributes are known
 * only to Rust. bindgen reads this file, so it must not include a kernel header other than linux/types.h.
 */
#ifndef DSM_SYS_GENL_H
#define DSM_SYS_GENL_H

#include <linux/types.h>

struct dsm_reply;
struct genl_info;
struct net;
struct nlattr;
struct sk_buff;
struct socket;
struct task_struct;

/* The multicast groups, in the order of proto/netlink/dsi.yaml. */
enum { DSM_NL_GROUP_AUDIT, DSM_NL_GROUP_CONTAINERS, DSM_NL_GROUP_KEYS, DSM_NL_GROUP_HOSTS, DSM_NL_GROUP_RECORDS };

/* genl.c */
int dsm_nl_add_operation(u8 cmd, bool is_dump);
int dsm_nl_add_attribute(u16 type, u8 width, u8 min, u8 max);
int dsm_nl_register(void);
void dsm_nl_unregister(void);
bool dsm_nl_capable(const struct sk_buff *request);
bool dsm_nl_capable_noaudit(void);
void dsm_nl_set_error(const struct genl_info *info, const u8 *text, int len, const void *bad, u16 missing);
struct sk_buff *dsm_nl_new(const struct genl_info *info, u8 cmd, size_t size, bool may_sleep);
void dsm_nl_free(struct sk_buff *message);
int dsm_nl_put(struct sk_buff *message, u16 type, const u8 *bytes, size_t len, bool is_text);
int dsm_nl_put_packet(struct sk_buff *message, u16 type, const struct sk_buff *packet, int offset, u32 len);
int dsm_nl_nest_start(struct sk_buff *message, u16 type, struct nlattr **nest);
void dsm_nl_nest_end(struct sk_buff *message, struct nlattr *nest);
const u8 *dsm_nl_attributes(const struct sk_buff *message, size_t *len);
int dsm_nl_reply(struct sk_buff *message, const struct genl_info *info);
int dsm_nl_multicast(struct sk_buff *message, u32 group);
bool dsm_nl_has_listeners(u32 group);
void dsm_nl_schedule_sweep(u32 seconds);
const char *dsm_module_version(void);

/* lookup.c */
struct task_struct *dsm_lookup_task(const u32 *pid);
u32 dsm_visible_pid(const struct task_struct *task);
void dsm_list_tasks(void *visitor);
struct socket *dsm_lookup_socket(u32 fd);
void dsm_put_socket(struct socket *socket);

/* capture.c, hosts.c and question.c: the parts of commands that change the shim's state. */
int dsm_capture_start(const struct genl_info *info, u32 receiver, u32 scid, u32 snap_length);
void dsm_hosts_answer(u64 id);
bool dsm_question_answer(u64 id, u32 answer);

/* In dsm/entry/netlink.rs. These run in process context and may sleep. An int is 0 or a negative errno. */
int dsm_nl_on_request(const struct genl_info *info, const struct sk_buff *request, const struct net *net, u32 portid, u8 cmd,
		      u8 *attributes, size_t len);
/* After success the caller must pass `*dump` to dsm_nl_on_dump_done(). */
int dsm_nl_on_dump_start(const struct genl_info *info, const struct sk_buff *request, u8 cmd, void **dump);
/* Appends the attributes of the dump's next message. False if there is none, or if they do not fit. */
bool dsm_nl_on_dump_next(void *dump, struct sk_buff *buffer);
void dsm_nl_on_dump_done(void *dump);
void dsm_nl_on_release(const struct net *net, u32 portid);
void dsm_nl_on_sweep(void);
/* These three send an event, and fail as dsm_nl_multicast() does. `address` has 16 bytes. */
int dsm_nl_send_keys_wanted(const u16 *snids, size_t count);
int dsm_nl_send_container_question(u64 id, u32 pid, const u8 *cgroup, size_t len);
int dsm_nl_send_host_question(u64 id, u32 scid, const u8 *address);

/* Also in dsm/entry/netlink.rs. These run under rcu_read_lock. */
void dsm_on_listed_task(void *visitor, const struct task_struct *task, const struct task_struct *leader);
/* Sends `len` bytes of a DNS reply, from `offset` on. `sequence` is their TCP sequence number, or NULL for UDP. */
int dsm_nl_send_dns_reply(const struct dsm_reply *reply, const struct sk_buff *packet, int offset, u32 len, bool contained,
			  const u32 *sequence, bool opens);
/* Returns the event for a captured packet of `whole_len` bytes, or NULL. The caller passes it to dsm_nl_unicast(). */
struct sk_buff *dsm_nl_packet_event(const struct sk_buff *packet, int offset, u32 len, u32 whole_len, bool outgoing);

#endif
