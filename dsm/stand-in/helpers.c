// SPDX-License-Identifier: GPL-2.0
/*
 * What the stand-in needs of the kernel's macros, inline functions and structures. The Rust object is built once for all
 * kernels, so this file also checks what that object assumes about this one.
 */
#include <linux/module.h>
#include <linux/mutex.h>
#include <linux/printk.h>
#include <linux/rcupdate.h>
#include <linux/slab.h>

#if defined(CONFIG_X86_64) && (!defined(CONFIG_MITIGATION_RETPOLINE) || !defined(CONFIG_MITIGATION_RETHUNK))
#error "DSI's Rust object calls the kernel's thunks. Use a kernel with CONFIG_MITIGATION_RETPOLINE and CONFIG_MITIGATION_RETHUNK."
#endif
#if defined(CONFIG_CFI) || defined(CONFIG_CFI_CLANG)
#error "DSI's Rust object has no type hashes. Use a kernel without CFI, or one with CONFIG_RUST."
#endif

/* See src/bindings.rs. */
static_assert(sizeof(struct callback_head) == 16 && __alignof__(struct callback_head) == 8);
static_assert(__same_type(&call_rcu, (void (*)(struct callback_head *, void (*)(struct callback_head *)))NULL));
static_assert(__same_type(&synchronize_rcu, (void (*)(void))NULL) && __same_type(&rcu_barrier, (void (*)(void))NULL));

struct stand_in_mutex {
	struct mutex mutex;
	struct lock_class_key key;
};
static_assert(sizeof(struct stand_in_mutex) <= 32 * sizeof(u64) && __alignof__(struct stand_in_mutex) <= sizeof(u64));

void *stand_in_kmalloc(size_t size);
void *stand_in_kvmalloc(size_t size);
void stand_in_kvfree(const void *memory);
void stand_in_mutex_init(struct stand_in_mutex *lock, const char *name);
void stand_in_mutex_lock(struct stand_in_mutex *lock);
void stand_in_mutex_unlock(struct stand_in_mutex *lock);
void stand_in_print(int level, const char *text, size_t len);

/* Defined by the macro module!. */
int stand_in_load(void);
void stand_in_unload(void);

void *stand_in_kmalloc(size_t size)
{
	return kmalloc(size, GFP_KERNEL);
}

void *stand_in_kvmalloc(size_t size)
{
	return kvmalloc(size, GFP_KERNEL);
}

void stand_in_kvfree(const void *memory)
{
	kvfree(memory);
}

void stand_in_mutex_init(struct stand_in_mutex *lock, const char *name)
{
	__mutex_init(&lock->mutex, name, &lock->key);
}

void stand_in_mutex_lock(struct stand_in_mutex *lock)
{
	mutex_lock(&lock->mutex);
}

void stand_in_mutex_unlock(struct stand_in_mutex *lock)
{
	mutex_unlock(&lock->mutex);
}

/* printk reads the level from the formatted text. */
void stand_in_print(int level, const char *text, size_t len)
{
	printk(KERN_SOH "%c%.*s\n", '0' + level, (int)len, text);
}

static int __init stand_in_init(void)
{
	return stand_in_load();
}
module_init(stand_in_init);

static void __exit stand_in_exit(void)
{
	stand_in_unload();
}
module_exit(stand_in_exit);

MODULE_INFO(rust, "stand-in");
