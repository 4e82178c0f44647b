# SPDX-License-Identifier: GPL-2.0
# dsm.ko: Rust from dsm/main.rs, the C shim in dsm/sys/shim. Built by scripts/build-module; holds no
# paths of any machine and never downloads anything.

obj-m := dsm.o dsm_next.o
dsm-y := dsm/main.o
dsm-y += dsm/sys/shim/shim.o

# The kernel loads no two modules of one name, so a replacement passes through a copy (docs/internals/module-replacement.md).
$(obj)/dsm_next.o: $(obj)/dsm.o FORCE
	$(call if_changed,copy)

# The C shim is declared once, in dsm/sys/shim/shim.h; Rust sees it through bindgen. The header names
# kernel types only as opaque ones, so the kernel's include path is all that clang needs.
dsm-bindings := $(obj)/dsm/sys/shim/bindings.rs
export DSM_BINDINGS := $(abspath $(dsm-bindings))

quiet_cmd_dsm_bindgen = BINDGEN $@
      cmd_dsm_bindgen = $(BINDGEN) $< --use-core --ctypes-prefix kernel::ffi \
	--rust-target 1.85 --with-derive-default --no-layout-tests --no-doc-comments --no-debug '.*' \
	--allowlist-file '.*/dsm/sys/shim/[a-z_]*\.h' --formatter none --default-enum-style consts \
	--no-prepend-enum-name \
	-o $@ -- $(LINUXINCLUDE) -D__KERNEL__ -w --target=x86_64-linux-gnu -fno-builtin \
	-funsigned-char -fshort-wchar

$(dsm-bindings): $(src)/dsm/sys/shim/shim.h $(wildcard $(src)/dsm/sys/shim/*.h) FORCE
	$(call if_changed,dsm_bindgen)
targets += dsm/sys/shim/bindings.rs

$(obj)/dsm/main.o: $(dsm-bindings)
