/* SPDX-License-Identifier: GPL-2.0 */
/* The replacement of a running module, as Rust sees it (docs/internals/module-replacement.md). */
#ifndef DSM_SYS_HANDOVER_H
#define DSM_SYS_HANDOVER_H

#include <linux/types.h>

/* A piece of state. dsm/handover.rs has the kinds. Modules of different releases share this layout. */
struct dsm_record {
	u32 kind;
	u32 count;
	const u64 *words;
	const u8 *bytes;
	size_t len;
};

typedef int (*dsm_put_t)(const struct dsm_record *record);

/* handover.c. They sleep, and only the module's init calls them. */
int dsm_predecessor_find(void);
int dsm_predecessor_take_over(void);
void dsm_predecessor_release(void);
void dsm_handover_ready(void);

/* gate.c */
bool dsm_command_enter(void);
void dsm_command_leave(void);

extern bool dsm_param_retired;
bool dsm_has_other_enforcer(void);

/* In entry/handover.rs. With `live`, interrupts are off, except during the census. */
int dsm_on_export(bool live, dsm_put_t put);
int dsm_on_import(const struct dsm_record *record);
/* The census counts the predecessor's objects while its hooks run, and dsm_on_reserve() allocates for them. Process context. */
int dsm_on_census(const struct dsm_record *record);
int dsm_on_reserve(void);
void dsm_on_retired(void);

#endif
