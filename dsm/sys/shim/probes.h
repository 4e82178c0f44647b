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

/* The state flags of an inode, without its lock. */
#ifdef DSM_HAVE_INODE_STATE_ACCESSOR
#define DSM_INODE_STATE(inode) inode_state_read_once(inode)
#else
#define DSM_INODE_STATE(inode) READ_ONCE((inode)->i_state)
#endif

/* The hooks that only some kernels have, for DSM_HOOKS. */
#ifdef DSM_HAVE_FILE_SETATTR
#define DSM_NEWER_HOOKS(H) H(inode_file_setattr)
#else
#define DSM_NEWER_HOOKS(H)
#endif

#endif
