# SPDX-License-Identifier: GPL-2.0
# How bindgen reads shim.h, in both kinds of build. The flags after `--` are clang's; the caller adds an include path,
# and sets dsm-machine.
dsm-bindgen-flags := --use-core --ctypes-prefix kernel::ffi --rust-target 1.85 --with-derive-default --no-layout-tests \
	--no-doc-comments --no-debug '.*' --allowlist-file '.*/dsm/sys/shim/[a-z_]*\.h' --formatter none \
	--default-enum-style consts --no-prepend-enum-name \
	-- -D__KERNEL__ -w --target=$(dsm-machine)-linux-gnu -fno-builtin -funsigned-char -fshort-wchar
