// SPDX-License-Identifier: GPL-2.0-or-later
//
// Which CPU a plugin's callback runs for, while the guest is in the kernel. When one thread runs all CPUs, QEMU 10.0
// passes the index of the CPU that translated the block, and not of the one that executes it. So where plugins can read
// registers (since 9.0), a CPU is identified by its GS base, which is the address of its per-CPU data.

#ifndef CPU_H
#define CPU_H

#include "api.h"

#if PLUGIN_VERSION < 2

enum { CPU_FLAGS = QEMU_PLUGIN_CB_NO_REGS };

static unsigned int running_cpu(unsigned int vcpu)
{
	return vcpu;
}

#else

enum { CPU_FLAGS = QEMU_PLUGIN_CB_R_REGS, MAX_CPUS = 32 };

// GLib's GArray and GByteArray, and the first fields of qemu_plugin_reg_descriptor.
struct array {
	char *data;
	unsigned int len;
};
struct descriptor {
	void *handle;
	const char *name;
};
extern struct array *g_byte_array_new(void);
extern struct array *g_byte_array_set_size(struct array *, unsigned int len);
extern unsigned int g_array_get_element_size(struct array *);
extern struct array *qemu_plugin_get_registers(void);
extern int qemu_plugin_read_register(void *handle, struct array *value);

static void *find_register(const char *name)
{
	struct array *all = qemu_plugin_get_registers();

	for (unsigned int i = 0; i < all->len; i++) {
		const struct descriptor *d = (void *)(all->data + i * g_array_get_element_size(all));

		if (!strcmp(d->name, name))
			return d->handle;
	}
	fprintf(stderr, "plugin: QEMU has no register %s\n", name);
	abort();
}

// CPUs are numbered in the order in which they are first seen.
static unsigned int running_cpu(unsigned int vcpu)
{
	static uint64_t bases[MAX_CPUS];
	static unsigned int known;
	static struct array *value;
	static void *gs_base;

	(void)vcpu;
	if (!value) {
		value = g_byte_array_new();
		gs_base = find_register("gs_base");
	}
	qemu_plugin_read_register(gs_base, g_byte_array_set_size(value, 0));
	for (unsigned int cpu = 0; cpu < MAX_CPUS && value->len == sizeof(bases[0]); cpu++) {
		if (cpu == known)
			memcpy(&bases[known++], value->data, value->len);
		if (!memcmp(&bases[cpu], value->data, value->len))
			return cpu;
	}
	fprintf(stderr, "plugin: gs_base does not identify the CPU\n");
	abort();
}

#endif
#endif
