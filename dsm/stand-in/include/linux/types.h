/* SPDX-License-Identifier: GPL-2.0 */
/* The kernel's basic types, so that bindgen can read the shim's headers without those of any one kernel. */
#ifndef DSM_STAND_IN_TYPES_H
#define DSM_STAND_IN_TYPES_H

#include <stdbool.h>
#include <stddef.h>

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;
typedef unsigned long long u64;
typedef int s32;
typedef long long s64;
typedef long ssize_t;
typedef unsigned int gfp_t;
typedef unsigned short umode_t;
typedef u32 dev_t;

#endif
