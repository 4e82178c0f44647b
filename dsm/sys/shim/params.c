// SPDX-License-Identifier: GPL-2.0
/*
 * The parameters of the module. Set once by insmod, read-only afterwards, or whoever can write to sysfs could open an
 * enrolled node. Only `flows` is writable: a flow that is missing can cause nothing but a denial.
 */
#include <linux/module.h>
#include <linux/moduleparam.h>

#include "shim.h"

bool dsm_param_hooks_only;
module_param_named(hooks_only, dsm_param_hooks_only, bool, 0444);
MODULE_PARM_DESC(hooks_only, "install the hooks but allow everything (for benchmarks)");

bool dsm_param_enrolled;
module_param_named(enrolled, dsm_param_enrolled, bool, 0444);
MODULE_PARM_DESC(enrolled, "deny everything except management until a policy is installed");

char *dsm_param_anchor;
module_param_named(anchor, dsm_param_anchor, charp, 0444);
MODULE_PARM_DESC(anchor, "path of the anchor, the first policy signer's certificate (DER)");

char *dsm_param_program_signer;
module_param_named(program_signer, dsm_param_program_signer, charp, 0444);
MODULE_PARM_DESC(program_signer, "path of the certificate (DER) that signs programs; only signed ones can then manage the node");

unsigned long long dsm_param_min_version;
module_param_named(min_version, dsm_param_min_version, ullong, 0444);
MODULE_PARM_DESC(min_version, "refuse cluster policies below this version");

bool dsm_param_unload;
module_param_named(unload, dsm_param_unload, bool, 0444);
MODULE_PARM_DESC(unload, "allow unloading even if the active policy forbids it");

unsigned int dsm_param_sockets = 1 << 20;
module_param_named(sockets, dsm_param_sockets, uint, 0444);
MODULE_PARM_DESC(sockets, "maximum number of tracked sockets; creating more fails");

unsigned int dsm_param_flows;
static int set_flows(const char *text, const struct kernel_param *param)
{
	return param_set_uint_minmax(text, param, DSM_FEWEST_FLOWS, UINT_MAX);
}
module_param_call(flows, set_flows, param_get_uint, &dsm_param_flows, 0644);
MODULE_PARM_DESC(flows, "maximum number of UDP flows beside each socket's first, at least 65536; by default they may take 1/16 of the memory");

unsigned int dsm_param_log_lines = 100;
module_param_named(log_lines, dsm_param_log_lines, uint, 0444);
MODULE_PARM_DESC(log_lines, "maximum denials in the kernel log per five seconds, 10 to 1000000; all are counted");

/* Only shown: a value that insmod passes is refused. */
static int refuse(const char *value, const struct kernel_param *parameter)
{
	return -EPERM;
}

module_param_call(retired, refuse, param_get_bool, &dsm_param_retired, 0444);
MODULE_PARM_DESC(retired, "read-only: another module has taken over, and this one can be unloaded");
