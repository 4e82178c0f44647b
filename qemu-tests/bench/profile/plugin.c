// SPDX-License-Identifier: GPL-2.0-or-later
//
// A plugin of QEMU's TCG that counts executed instructions by address, between two marks in the workload
// (see api.h). It observes only; with it the guest's count of instructions is the same as without.
//
// For each pair of marks, the output gets a line "window", and then a line "ADDRESS INSTRUCTIONS EXECUTIONS" for each
// translated block that ran.

#include "api.h"

struct block {
	struct block *next;
	uint64_t address, instructions, executions;
};

static struct block *blocks;
static bool counting;
static FILE *file;

static void write_window(void)
{
	fprintf(file, "window\n");
	for (struct block *b = blocks; b; b = b->next) {
		if (b->executions)
			fprintf(file, "%016" PRIx64 " %" PRIu64 " %" PRIu64 "\n", b->address,
				b->instructions * b->executions, b->executions);
		b->executions = 0;
	}
	if (fflush(file) || ferror(file)) {
		perror(out);
		abort();
	}
}

static void ran(unsigned int vcpu, void *data)
{
	struct block *block = data;

	(void)vcpu;
	if (block->address == begin) {
		counting = true;
	} else if (block->address == end && counting) {
		counting = false;
		write_window();
	}
	block->executions += counting;
}

// A block that is translated again gets a new record: the lines of one address add up.
static void translated(qemu_plugin_id_t id, struct qemu_plugin_tb *tb)
{
	struct block *block = malloc(sizeof(*block));

	(void)id;
	if (!block)
		abort();
	*block = (struct block){ blocks, qemu_plugin_tb_vaddr(tb), qemu_plugin_tb_n_insns(tb), 0 };
	blocks = block;
	qemu_plugin_register_vcpu_tb_exec_cb(tb, ran, QEMU_PLUGIN_CB_NO_REGS, block);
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
