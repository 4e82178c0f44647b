/* SPDX-License-Identifier: GPL-2.0 */
/* The time of day. */
#ifndef DSM_SYS_CLOCK_H
#define DSM_SYS_CLOCK_H

#include <linux/types.h>

int dsm_clock_init(void);
void dsm_clock_exit(void);
u64 dsm_clock_now(void);

/* Rust's; process context, no locks held. */
void dsm_clock_on_wake(void);

#endif
