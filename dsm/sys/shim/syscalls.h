/* SPDX-License-Identifier: GPL-2.0 */
/* Recognises system calls in each ABI that a kernel offers, by the numbers in its own headers. Not for Rust. */
#ifndef DSM_SYS_SYSCALLS_H
#define DSM_SYS_SYSCALLS_H

#include <linux/compat.h>
#include <linux/net.h>

#include <asm/syscall.h>
#include <asm/unistd.h>

#if defined(CONFIG_X86_64)

/* x32 sets a high bit, and has its own numbers for calls whose arguments differ. */
static inline bool is_open_by_handle(u32 number)
{
	if (in_ia32_syscall())
		return number == __NR_ia32_open_by_handle_at;
	return (number & ~__X32_SYSCALL_BIT) == __NR_open_by_handle_at;
}

static inline bool is_recvmmsg(u32 number)
{
	if (!in_ia32_syscall())
		return number == __NR_recvmmsg || number == (__X32_SYSCALL_BIT | __NR_x32_recvmmsg);
	/* i386's glibc makes every socket call through this one, and names it in the first argument. */
	if (number == __NR_ia32_socketcall)
		return (u32)task_pt_regs(current)->bx == SYS_RECVMMSG;
	return number == __NR_ia32_recvmmsg || number == __NR_ia32_recvmmsg_time64;
}

/* add_key, request_key and keyctl have consecutive numbers in every ABI. */
static inline bool is_key_call(u32 number)
{
	return (in_ia32_syscall() ? number - __NR_ia32_add_key : (number & ~__X32_SYSCALL_BIT) - __NR_add_key) < 3;
}

#elif defined(CONFIG_ARM64)

#include <asm/unistd_compat_32.h>

static inline bool is_open_by_handle(u32 number)
{
	return number == (in_compat_syscall() ? __NR_compat32_open_by_handle_at : __NR_open_by_handle_at);
}

static inline bool is_recvmmsg(u32 number)
{
	if (in_compat_syscall())
		return number == __NR_compat32_recvmmsg || number == __NR_compat32_recvmmsg_time64;
	return number == __NR_recvmmsg;
}

static inline bool is_key_call(u32 number)
{
	return number - (in_compat_syscall() ? __NR_compat32_add_key : __NR_add_key) < 3;
}

#else
#error "DSI runs only on x86_64 and arm64."
#endif

#endif
