# SPDX-License-Identifier: GPL-2.0
# Builds all of dsm's Rust into one object that fits every supported kernel of an architecture: dsm, the stand-in and `core`.
# It needs Debian 13's rustc, rust-src, bindgen and binutils, and no kernel. See docs/internals/kernels.md.
# usage: make -C dsm/stand-in O=DIRECTORY [VARIANT=plain|frame-pointers|kasan|arm64] [CORE=DIRECTORY] [clippy]

VARIANT ?= plain
O ?= ../../target/object/$(VARIANT)
# Where `core` is kept. It takes as long to build as all the rest.
CORE ?= $(O)
RUSTC ?= rustc
BINDGEN ?= bindgen

dsm := $(abspath ..)
library := $(shell $(RUSTC) --print sysroot)/lib/rustlib/src/rust/library
export RUSTC_BOOTSTRAP := 1
export DSM_BINDINGS := $(abspath $(O))/bindings.rs

# The code that Linux 7.3 generates with all of its mitigations. A kernel with fewer runs it too.
ifeq ($(VARIANT),arm64)
dsm-machine := aarch64
# A kernel with a shadow call stack keeps it in x18.
flags := --target=aarch64-unknown-none-softfloat -Zbranch-protection=bti,pac-ret -Zfixed-x18 -Cforce-frame-pointers=y
else
dsm-machine := x86_64
flags := --target=$(CURDIR)/x86_64-dsm.json -Ccode-model=kernel -Cno-redzone=y \
	-Ctarget-cpu=x86-64 -Ztune-cpu=generic -Ctarget-feature=-sse,-sse2,-sse3,-ssse3,-sse4.1,-sse4.2,-avx,-avx2 \
	-Zcf-protection=branch -Zno-jump-tables -Zfunction-return=thunk-extern \
	-Zllvm_module_flag=indirect_branch_cs_prefix:u32:1:override -Zpatchable-function-entry=16,16
endif
flags += --edition=2021 --sysroot=/dev/null \
	-Copt-level=2 -Coverflow-checks=y -Cdebuginfo=1 -Cpanic=abort -Cembed-bitcode=y -Ccodegen-units=1 \
	-Cforce-unwind-tables=n -Csymbol-mangling-version=v0 -Crelocation-model=static \
	-Zfunction-sections=n -Zmerge-functions=disabled \
	--remap-path-prefix=$(dsm)=dsm --remap-path-prefix=$(CURDIR)=dsm/stand-in --remap-path-prefix=$(abspath $(O))=. \
	--remap-path-prefix=$(library)=library
flags_frame-pointers := -Cforce-frame-pointers=y
# For the debug kernel. Calls instead of inline checks work with gcc's KASAN too.
flags_kasan := -Cforce-frame-pointers=y -Cdebug-assertions=y -Zsanitizer=kernel-address -Zsanitizer-recover=kernel-address \
	$(addprefix -Cllvm-args=-asan-,instrumentation-with-call-threshold=0 stack=0 globals=0 kernel-mem-intrinsic-prefix=1)
flags += $(flags_$(VARIANT))

# The kernel's own lints.
lints := -Dnon_ascii_idents -Dunsafe_op_in_unsafe_fn -Wmissing_docs -Wrust_2018_idioms -Wunreachable_pub \
	$(addprefix -Wclippy::,all as_ptr_cast_mut as_underscore cast_lossless float_arithmetic ignored_unit_patterns mut_mut \
		needless_bitwise_bool no_mangle_with_rust_abi ptr_as_ptr ptr_cast_constness ref_as_ptr undocumented_unsafe_blocks \
		unnecessary_safety_comment unnecessary_safety_doc) \
	$(addprefix -Aclippy::,collapsible_if collapsible_match incompatible_msrv needless_lifetimes precedence \
		uninlined_format_args unwrap_or_default)
ours := $(flags) $(lints) --cfg MODULE -L $(CORE) -L $(O)
crate := --crate-name=dsm --crate-type=staticlib -Zcrate-attr=no_std --extern kernel $(dsm)/main.rs
inputs := $(O)/libkernel.rlib $(DSM_BINDINGS) $(shell find $(dsm) -name '*.rs' ! -path '*/tests/*' ! -path '*/fuzz/*')

.DELETE_ON_ERROR:
.PHONY: all clippy
all: $(O)/rust.o

$(O)/rust.o: $(inputs) check-object
	$(RUSTC) $(ours) -Dwarnings -Clto=fat --emit=obj=$@ --out-dir=$(O) $(crate)
	./check-object $@

clippy: $(inputs)
	clippy-driver $(ours) --error-format=short --emit=metadata --out-dir=$(O) $(crate)

$(O)/libkernel.rlib: $(shell find src -name '*.rs') $(CORE)/libcompiler_builtins.rlib Makefile
	$(RUSTC) $(ours) -Dwarnings --crate-name=kernel --crate-type=rlib --out-dir=$(O) src/lib.rs

$(DSM_BINDINGS): $(wildcard $(dsm)/sys/shim/*.h) $(dsm)/sys/shim/bindgen.mk include/linux/types.h
	mkdir -p $(O)
	$(BINDGEN) $(dsm)/sys/shim/shim.h -o $@ $(dsm-bindgen-flags) -Iinclude

# Empty: dsm needs no intrinsic, and check-object fails if that changes.
$(CORE)/libcompiler_builtins.rlib: $(CORE)/libcore.rlib
	echo '#![no_std] #![feature(compiler_builtins)] #![compiler_builtins] #![no_builtins]' | \
		$(RUSTC) $(flags) --cap-lints=allow -L $(CORE) --crate-name=compiler_builtins --crate-type=rlib --out-dir=$(CORE) -

$(CORE)/libcore.rlib:
	$(RUSTC) $(flags) --cap-lints=allow --cfg no_fp_fmt_parse --crate-name=core --crate-type=rlib --out-dir=$(CORE) \
		$(library)/core/src/lib.rs

include $(dsm)/sys/shim/bindgen.mk
