// SPDX-License-Identifier: GPL-2.0-or-later
//
// A plugin of QEMU's TCG that finds the cache lines that several CPUs write between the workload's two marks. It
// records the stores of module code to any address, and the stores of any kernel code to a module's data. The report
// leaves out other modules than dsm.ko. QEMU must run all CPUs in one thread, as it does with -icount.
//
// For each pair of marks, the output (see api.h) gets these lines, with all numbers in hexadecimal:
//   window CPUS                       the mask of the CPUs that made a recorded store
//   line ADDRESS BYTES CPUS CHANGES PC   one for each line with several writers: the masks of the bytes written and of the
//                                     writers, how often the writer changed, and the instruction of the last change

#include "api.h"
#include "cpu.h"

// Documentation/arch/x86/x86_64/mm.rst, for a kernel with CONFIG_RANDOMIZE_BASE.
#define KERNEL_TEXT 0xffffffff80000000u
#define MODULES_BEGIN 0xffffffffc0000000u
#define MODULES_END 0xffffffffff000000u

enum { LINE = 64, SLOT_BITS = 20, SLOTS = 1 << SLOT_BITS };

// A hash table with linear probing. A slot without writers is free.
static struct line {
	uint64_t address, bytes, pc;
	uint32_t cpus, last_cpu, changes;
} lines[SLOTS];

static size_t used;
static bool recording;
static FILE *file;

static bool is_in_module(uint64_t address)
{
	return address >= MODULES_BEGIN && address < MODULES_END;
}

static struct line *find(uint64_t address)
{
	size_t slot = address * 0x9e3779b97f4a7c15u >> (64 - SLOT_BITS);

	while (lines[slot].cpus && lines[slot].address != address)
		slot = (slot + 1) % SLOTS;
	if (!lines[slot].cpus && ++used == SLOTS) {
		fprintf(stderr, "writes: more than %d lines were written\n", SLOTS - 1);
		abort();
	}
	lines[slot].address = address;
	return &lines[slot];
}

static void stored(unsigned int vcpu, qemu_plugin_meminfo_t info, uint64_t address, void *data)
{
	uint64_t pc = (uintptr_t)data;
	struct line *line = NULL;
	unsigned int cpu;

	if (!recording || !(is_in_module(pc) || is_in_module(address)) || !qemu_plugin_mem_is_store(info))
		return;
	cpu = running_cpu(vcpu);
	for (unsigned int left = 1u << qemu_plugin_mem_size_shift(info); left; left--, address++) {
		if (!line || address % LINE == 0)
			line = find(address - address % LINE);
		if (line->cpus && line->last_cpu != cpu) {
			line->changes++;
			line->pc = pc;
		}
		line->bytes |= UINT64_C(1) << address % LINE;
		line->cpus |= 1u << cpu;
		line->last_cpu = cpu;
	}
}

static void began(unsigned int vcpu, void *data)
{
	(void)vcpu;
	(void)data;
	recording = true;
}

static void ended(unsigned int vcpu, void *data)
{
	uint32_t cpus = 0;

	(void)vcpu;
	(void)data;
	// QEMU may restart a block.
	if (!recording)
		return;
	recording = false;
	for (const struct line *l = lines; l < lines + SLOTS; l++)
		cpus |= l->cpus;
	fprintf(file, "window %" PRIx32 "\n", cpus);
	for (const struct line *l = lines; l < lines + SLOTS; l++)
		if (l->changes)
			fprintf(file, "line %" PRIx64 " %" PRIx64 " %" PRIx32 " %" PRIx32 " %" PRIx64 "\n", l->address,
				l->bytes, l->cpus, l->changes, l->pc);
	if (fflush(file) || ferror(file)) {
		perror(out);
		abort();
	}
	memset(lines, 0, sizeof(lines));
	used = 0;
}

static void translated(qemu_plugin_id_t id, struct qemu_plugin_tb *tb)
{
	uint64_t address = qemu_plugin_tb_vaddr(tb);

	(void)id;
	if (address == begin || address == end)
		qemu_plugin_register_vcpu_tb_exec_cb(tb, address == begin ? began : ended, QEMU_PLUGIN_CB_NO_REGS, NULL);
	if (address < KERNEL_TEXT)
		return;
	for (size_t i = 0; i < qemu_plugin_tb_n_insns(tb); i++) {
		struct qemu_plugin_insn *insn = qemu_plugin_tb_get_insn(tb, i);

		qemu_plugin_register_vcpu_mem_cb(insn, stored, CPU_FLAGS, QEMU_PLUGIN_MEM_W,
						 (void *)(uintptr_t)qemu_plugin_insn_vaddr(insn));
	}
}

EXPORT int qemu_plugin_install(qemu_plugin_id_t id, const struct qemu_info *info, int argc, char **argv)
{
	(void)info;
	if (!parse_arguments(argc, argv))
		return -1;
	file = fopen(out, "w");
	if (!file) {
		perror(out);
		return -1;
	}
	qemu_plugin_register_vcpu_tb_trans_cb(id, translated);
	return 0;
}
