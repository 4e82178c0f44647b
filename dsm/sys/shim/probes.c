// SPDX-License-Identifier: GPL-2.0
/*
 * Finds how this kernel differs from others. Its version does not say: stable and vendor kernels take changes from later ones.
 * Kbuild compiles each section alone, and defines DSM_HAVE_NAME in probed.h if the section PROBE_NAME compiles. A wrong answer
 * selects code that does not compile either. Where only a callback's type differs, use _Generic instead, as slots.c does.
 */

#ifdef PROBE_TCP_TABLE_ARGUMENT
#include <net/inet_hashtables.h>
typeof(__inet_lookup_established(NULL, (struct inet_hashinfo *)NULL, 0, 0, 0, 0, 0, 0)) probe;
#endif

#ifdef PROBE_UDP_TABLE_ARGUMENT
#include <net/udp.h>
typeof(__udp4_lib_lookup(NULL, 0, 0, 0, 0, 0, 0, (struct udp_table *)NULL, NULL)) probe;
#endif

#ifdef PROBE_UDP_CHECKSUM_COVERAGE
#include <net/udp.h>
static_assert(sizeof_field(struct udp_skb_cb, cscov));
#endif

#ifdef PROBE_FILE_SETATTR
#include <linux/lsm_hooks.h>
static_assert(sizeof_field(union security_list_options, inode_file_setattr));
#endif

#ifdef PROBE_INODE_STATE_ACCESSOR
#include <linux/fs.h>
typeof(inode_state_read_once(NULL)) probe;
#endif

#ifdef PROBE_XATTR_SKIPCAP
#include <linux/lsm_hooks.h>
static_assert(sizeof_field(union security_list_options, inode_xattr_skipcap));
#endif

#ifdef PROBE_USERNS_CREATE
#include <linux/lsm_hooks.h>
static_assert(sizeof_field(union security_list_options, userns_create));
#endif

#ifdef PROBE_FILE_USER_PATH
#include <linux/fs.h>
typeof(&file_user_path) probe;
#endif

#ifdef PROBE_D_REAL_TYPE
#include <linux/dcache.h>
int probe = D_REAL_METADATA;
#endif

#ifdef PROBE_FILE_OF_OWNER
#include <linux/fs.h>
static_assert(sizeof_field(struct fown_struct, file));
#endif

#ifdef PROBE_FREE_POINTER_OFFSET
#include <linux/slab.h>
static_assert(sizeof_field(struct kmem_cache_args, use_freeptr_offset));
#endif

#ifdef PROBE_SKB_DST_DEV
#include <net/dst.h>
typeof(&skb_dst_dev) probe;
#endif

#ifdef PROBE_COOKIE_ARGUMENT
#include <net/tcp.h>
typeof(__cookie_v4_check(NULL, NULL, 0)) probe;
#endif

#ifdef PROBE_DEFRAG_HOOK
#include <linux/netfilter.h>
typeof(nf_defrag_v6_hook) probe;
#endif

#ifdef PROBE_SENDPAGE
#include <linux/net.h>
static_assert(sizeof_field(struct proto_ops, sendpage));
#endif

#ifdef PROBE_UNALIGNED_SIPHASH
#include <linux/siphash.h>
typeof(&__siphash_unaligned) probe;
#endif
