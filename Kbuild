# SPDX-License-Identifier: GPL-2.0
# dsm.ko: Rust from dsm/main.rs, and the C shim in dsm/sys/shim. It holds no paths of any machine and never downloads anything.
# There are two kinds of build (docs/internals/kernels.md). In a checkout, the Rust is compiled against the kernel's own crate.
# In the tree that scripts/build/module-source makes, which DKMS builds, it is prebuilt with the stand-in.

obj-m := dsm.o dsm_next.o

# The kernel loads no two modules of one name, so a replacement passes through a copy (docs/internals/module-replacement.md).
$(obj)/dsm_next.o: $(obj)/dsm.o FORCE
	$(call if_changed,dsm_copy)
quiet_cmd_dsm_copy = COPY    $@
      cmd_dsm_copy = cat $< >$@

dsm-shim := dsm/sys/shim
dsm-y := $(dsm-shim)/shim.o
ccflags-y := -I$(obj)/$(dsm-shim)
# The kernel's default for 64 bits. Ubuntu's is 1024, and the position of a file takes about that much.
ccflags-y += -Wframe-larger-than=2048

# Each section of probes.c that compiles becomes a macro.
quiet_cmd_dsm_probe = PROBE   $@
      cmd_dsm_probe = for name in $$(sed -n 's/^.ifdef PROBE_//p' $<); do \
	if $(CC) $(NOSTDINC_FLAGS) $(LINUXINCLUDE) $(KBUILD_CPPFLAGS) $(KBUILD_CFLAGS) $(KBUILD_CFLAGS_MODULE) \
		-include $(srctree)/include/linux/compiler_types.h -DKBUILD_MODNAME='"dsm"' -DPROBE_$$name -fsyntax-only $< 2>/dev/null; \
	then echo "$(pound)define DSM_HAVE_$$name 1"; fi; done >$@

$(obj)/$(dsm-shim)/probed.h: $(src)/$(dsm-shim)/probes.c $(objtree)/include/generated/utsrelease.h FORCE
	$(call if_changed,dsm_probe)
$(obj)/$(dsm-shim)/shim.o: $(obj)/$(dsm-shim)/probed.h
targets += $(dsm-shim)/probed.h

ifneq ($(wildcard $(src)/prebuilt),)

dsm-y += dsm/stand-in/helpers.o dsm/rust.o
dsm-variant := $(if $(CONFIG_ARM64),arm64,$(if $(CONFIG_FRAME_POINTER),frame-pointers,plain))
dsm-prebuilt := $(firstword $(if $(CONFIG_KASAN),$(wildcard $(src)/prebuilt/kasan.elf)) $(src)/prebuilt/$(dsm-variant).elf)

# Not a `.o_shipped`: modpost needs the command file, and without IBT objtool must see each object before it is linked.
quiet_cmd_dsm_prebuilt = COPY    $@
      cmd_dsm_prebuilt = cat $< >$@ $(cmd_objtool)

$(obj)/dsm/rust.o: $(dsm-prebuilt) FORCE
	$(call if_changed,dsm_prebuilt)

else

dsm-y += dsm/main.o

# The C shim is declared once, in shim.h; Rust sees it through bindgen. The header names kernel types only as opaque ones, so
# the kernel's include path is all that clang needs.
dsm-machine := $(if $(CONFIG_ARM64),aarch64,x86_64)
include $(src)/$(dsm-shim)/bindgen.mk
dsm-bindings := $(obj)/$(dsm-shim)/bindings.rs
export DSM_BINDINGS := $(abspath $(dsm-bindings))

quiet_cmd_dsm_bindgen = BINDGEN $@
      cmd_dsm_bindgen = $(BINDGEN) $< -o $@ $(dsm-bindgen-flags) $(LINUXINCLUDE)

$(dsm-bindings): $(src)/$(dsm-shim)/shim.h $(wildcard $(src)/$(dsm-shim)/*.h) FORCE
	$(call if_changed,dsm_bindgen)
targets += $(dsm-shim)/bindings.rs

$(obj)/dsm/main.o: $(dsm-bindings)

endif
