/* SPDX-License-Identifier: GPL-2.0 */
/* Gives older kernels the helpers of newer ones, under the newer names. A macro needs no probe. Not for Rust. */
#ifndef DSM_SYS_OLDER_H
#define DSM_SYS_OLDER_H

#include <linux/dcache.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <linux/namei.h>
#include <linux/sched.h>
#include <linux/siphash.h>
#include <net/dst.h>
#include <net/ipv6.h>
#include <net/udp.h>

#if __has_include(<linux/unaligned.h>)
#include <linux/unaligned.h>
#else
#include <asm/unaligned.h>
#endif

#include "probed.h"

#ifndef FUSE_SUPER_MAGIC
#define FUSE_SUPER_MAGIC 0x65735546
#endif

/* Only io_uring has such workers there. */
#ifndef PF_USER_WORKER
#define PF_USER_WORKER PF_IO_WORKER
#endif

/* It is exported even where no public header declares it. */
int vfs_path_lookup(struct dentry *root, struct vfsmount *mount, const char *name, unsigned int flags, struct path *found);

/* This macro takes the file itself, whose memory is not reused within a grace period. */
#ifdef get_file_rcu
static inline struct file *dsm_get_file_rcu(struct file __rcu **place)
{
	struct file *file = rcu_dereference(*place);

	return file && get_file_rcu(file) ? file : NULL;
}
#undef get_file_rcu
#define get_file_rcu dsm_get_file_rcu
#endif

/* Older overlays open a file in its layer under the overlay's own path. DSM_OPENED gives the layer's dentry on every kernel. */
#ifdef DSM_HAVE_FILE_USER_PATH
#define DSM_OPENED(file) ((file)->f_path.dentry)
#else
#define DSM_OPENED(file) file_dentry(file)
#define file_user_path(file) (&(file)->f_path)
#endif

/*
 * This finds the layer with a file's data. That is also the one with its attributes, unless the overlay has metacopy=on.
 * It may sleep, unless the file has been opened or asked for before.
 */
#ifndef DSM_HAVE_D_REAL_TYPE
#define D_REAL_METADATA NULL
#endif

#ifndef DSM_HAVE_SKB_DST_DEV
#define skb_dst_dev(skb) READ_ONCE(skb_dst(skb)->dev)
#endif

/* Rust calls it, with whole words. */
#ifndef DSM_HAVE_UNALIGNED_SIPHASH
u64 __siphash_unaligned(const void *data, size_t len, const siphash_key_t *key);
u64 __siphash_unaligned(const void *data, size_t len, const siphash_key_t *key)
{
	return siphash(data, len, key);
}
#endif

/* The flags of sockets are fields of their own. */
#ifndef inet_test_bit
#define inet_test_bit(name, sk) data_race(!!inet_sk(sk)->DSM_FLAG_##name)
#define DSM_FLAG_IS_ICSK is_icsk
#define DSM_FLAG_RECVERR recverr
#endif

#ifndef inet6_test_bit
#define inet6_test_bit(name, sk) ((sk)->sk_family == AF_INET6 && data_race(!!inet6_sk(sk)->DSM_FLAG_##name))
#define DSM_FLAG_DONTFRAG dontfrag
#define DSM_FLAG_RECVERR6 recverr
#endif

#ifndef udp_test_bit
#define udp_test_bit(name, sk) READ_ONCE(udp_sk(sk)->DSM_FLAG_##name)
#define DSM_FLAG_CORK corkflag
#endif

#endif
