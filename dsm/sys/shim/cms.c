// SPDX-License-Identifier: GPL-2.0
/*
 * The keys of the policy signers, each in a keyring of its own, and the check of a detached CMS signature against one
 * of them. Only such a keyring is ever trusted, not the kernel's built-in keys. The kernel would also believe a
 * certificate in a message if the keyring's key had certified it, so no such message may come here: who is a signer, and
 * which messages are looked at, is said in dsm/state/signers.rs.
 */
#include <crypto/sha2.h>
#include <linux/cred.h>
#include <linux/err.h>
#include <linux/kernel_read_file.h>
#include <linux/key.h>
#include <linux/sizes.h>
#include <linux/verification.h>
#include <linux/vmalloc.h>
#include <linux/module.h>

#include "shim.h"

/* A keyring with this certificate's key, or what the kernel says about the certificate. */
int dsm_cms_signer(const u8 *der, size_t len, struct key **signer)
{
	struct key *keyring;
	key_ref_t key;

	/* Nobody but the kernel, which possesses it, may search it or add to it. */
	keyring = keyring_alloc(".dsi_policy", GLOBAL_ROOT_UID, GLOBAL_ROOT_GID, current_cred(),
				(KEY_POS_ALL & ~KEY_POS_SETATTR) | KEY_USR_VIEW,
				KEY_ALLOC_NOT_IN_QUOTA, NULL, NULL);
	if (IS_ERR(keyring))
		return PTR_ERR(keyring);
	key = key_create_or_update(make_key_ref(keyring, 1), "asymmetric", NULL, der, len,
				   (KEY_POS_ALL & ~KEY_POS_SETATTR) | KEY_USR_VIEW,
				   KEY_ALLOC_NOT_IN_QUOTA);
	if (IS_ERR(key)) {
		key_put(keyring);
		return PTR_ERR(key);
	}
	key_ref_put(key);
	*signer = keyring;
	return 0;
}

void dsm_cms_forget(struct key *signer)
{
	key_put(signer);
}

/*
 * A certificate from a file, to be given back with dsm_cms_free(); its length or an errno. The caller is init_module, so
 * the path is that of insmod's user.
 */
ssize_t dsm_cms_read(const char *path, void **der)
{
	*der = NULL;
	return kernel_read_file_from_path(path, 0, der, SZ_64K, NULL, READING_X509_CERTIFICATE);
}

void dsm_cms_free(void *der)
{
	vfree(der);
}

int dsm_cms_verify(struct key *signer, const u8 *data, size_t len, const u8 *signature,
		   size_t signature_len)
{
	return verify_pkcs7_signature(data, len, signature, signature_len, signer,
				      VERIFYING_UNSPECIFIED_SIGNATURE, NULL, NULL);
}

void dsm_cms_sha256(const u8 *data, size_t len, u8 *hash)
{
	sha256(data, len, hash);
}

/* Where ECDSA is a module, an initramfs then gets it too. */
MODULE_SOFTDEP("pre: ecdsa_generic");
