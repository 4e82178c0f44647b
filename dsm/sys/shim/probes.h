/* SPDX-License-Identifier: GPL-2.0 */
/* Hides the differences between kernels that probes.c has found. Not for Rust. */
#ifndef DSM_SYS_PROBES_H
#define DSM_SYS_PROBES_H

#include "probed.h"

/* The first arguments of a TCP lookup. */
#ifdef DSM_HAVE_TCP_TABLE_ARGUMENT
#define DSM_TCP_TABLE(net) net, (net)->ipv4.tcp_death_row.hashinfo
#else
#define DSM_TCP_TABLE(net) net
#endif

/* The last arguments of a UDP lookup. */
#ifdef DSM_HAVE_UDP_TABLE_ARGUMENT
#define DSM_UDP_TABLE(net, skb) (net)->ipv4.udp_table, skb
#else
#define DSM_UDP_TABLE(net, skb) skb
#endif

/* The last arguments of a SYN cookie's check. */
#ifdef DSM_HAVE_COOKIE_ARGUMENT
#define DSM_COOKIE(skb) tcp_hdr(skb), ntohl(tcp_hdr(skb)->ack_seq) - 1
#else
#define DSM_COOKIE(skb) tcp_hdr(skb)
#endif

/* The state flags of an inode, without its lock. */
#ifdef DSM_HAVE_INODE_STATE_ACCESSOR
#define DSM_INODE_STATE(inode) inode_state_read_once(inode)
#else
#define DSM_INODE_STATE(inode) READ_ONCE((inode)->i_state)
#endif

/* The hooks that only some kernels have, for DSM_HOOKS. */
#ifdef DSM_HAVE_FILE_SETATTR
#define DSM_FILE_SETATTR_HOOK(H) H(inode_file_setattr)
#else
#define DSM_FILE_SETATTR_HOOK(H)
#endif

#ifdef DSM_HAVE_USERNS_CREATE
#define DSM_USERNS_HOOK(H) H(userns_create)
#else
#define DSM_USERNS_HOOK(H)
#endif

/* Without it, SELinux demands CAP_SYS_ADMIN for labelling a file, beside the CAP_MAC_ADMIN that this module demands. */
#ifdef DSM_HAVE_XATTR_SKIPCAP
#define DSM_XATTR_SKIPCAP_HOOK(H) H(inode_xattr_skipcap)
#else
#define DSM_XATTR_SKIPCAP_HOOK(H)
#endif

/* Whether netfilter may reassemble IPv6 packets. Older kernels do not show whether that module is loaded. */
#ifdef DSM_HAVE_DEFRAG_HOOK
#define DSM_MAY_REASSEMBLE rcu_access_pointer(nf_defrag_v6_hook)
#else
#define DSM_MAY_REASSEMBLE true
#endif

#endif
