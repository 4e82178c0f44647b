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
