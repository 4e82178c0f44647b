// SPDX-License-Identifier: GPL-2.0 OR Apache-2.0
//
// Runs one pinned worker on each CPU, for the plugin that finds shared writes (profile/writes.c). The workers take turns
// after every operation. Otherwise QEMU's time slices would decide how often a cache line's writer changes.

#define _GNU_SOURCE
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
#include <x86intrin.h>

#include "workload.h"

// Operations of each worker.
enum { WARM_UP = 50, RECORDED = 500 };

// Long enough for RCU to free what the previous workload has closed.
enum { SETTLE_US = 200000 };

static atomic_int *turn;
static int cpu, cpus;

// PAUSE makes QEMU run the next CPU.
static void await_turn(void)
{
	while (*turn != cpu)
		_mm_pause();
}

static void pass_turn(void)
{
	*turn = (cpu + 1) % cpus;
}

void take_turns(const char *what, void (*op)(void))
{
	if (!is_selected(what))
		return;
	for (int i = -WARM_UP; i < RECORDED; i++) {
		await_turn();
		if (cpu == 0 && i == 0)
			profile_begin();
		op();
		pass_turn();
		if (i == -WARM_UP / 2)
			usleep(SETTLE_US);
	}
	await_turn();
	if (cpu == 0) {
		profile_end();
		printf("window %s %d\n", what, cpus * RECORDED);
		fflush(stdout);
	}
	pass_turn();
}

void on_each_cpu(void (*work)(int cpu))
{
	int status;

	cpus = must(sysconf(_SC_NPROCESSORS_ONLN));
	turn = mmap(NULL, sizeof(*turn), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	if (turn == MAP_FAILED)
		die("mmap");
	for (cpu = 0; cpu < cpus; cpu++) {
		cpu_set_t set;

		// Before the fork, so that all of the worker's memory is on its CPU's node.
		CPU_ZERO(&set);
		CPU_SET(cpu, &set);
		must(sched_setaffinity(0, sizeof(set), &set));
		if (must(fork()) == 0) {
			work(cpu);
			exit(0);
		}
	}
	for (int i = 0; i < cpus; i++) {
		must(wait(&status));
		if (status != 0)
			die("a worker failed");
	}
}
