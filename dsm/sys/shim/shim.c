// SPDX-License-Identifier: GPL-2.0
/*
 * The shim is compiled as one unit, like the kernel's scheduler. Nearly all of the time for one of its files goes into the
 * kernel's headers, and a server pays that time for each kernel that it installs.
 */
#define pr_fmt(format) "dsm: " format

#include "older.h"

/* The files below use static functions of these two. */
#include "deputies.c"
#include "marks.c"

#include "addrs.c"
#include "audit.c"
#include "capture.c"
#include "cgroup.c"
#include "clock.c"
#include "cms.c"
#include "code.c"
#include "container.c"
#include "describe.c"
#include "drops.c"
#include "files.c"
#include "gate.c"
#include "genl.c"
#include "handover.c"
#include "hold.c"
#include "hosts.c"
#include "known.c"
#include "local.c"
#include "lookup.c"
#include "measure.c"
#include "mem.c"
#include "mounting.c"
#include "mounts.c"
#include "output.c"
#include "params.c"
#include "program.c"
#include "question.c"
#include "queue.c"
#include "reject.c"
#include "revoke.c"
#include "room.c"
#include "room6.c"
#include "sctp.c"
#include "skb.c"
#include "slots.c"
#include "sock.c"
#include "stream.c"
#include "syn.c"
#include "system.c"
#include "task.c"
#include "transit.c"
