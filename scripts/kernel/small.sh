# Builds a kernel from source, without the drivers that no test uses. Leaves it where scripts/kernel/image and scripts/kernel/tree
# leave a stock one, so that every other script takes it as a kernel. Sourced after lib.sh.
# shellcheck shell=bash disable=SC2154

# What a guest loads beside what is built in (scripts/guests/image and the suites).
modules=(virtio_net virtio_blk virtio_pci overlay veth tls dummy tun vxlan sctp ip_tables nf_tables nft_ct nft_compat
  xt_mark udp_diag tcp_diag unix_diag af_packet_diag mptcp_diag sch_netem vsock vsock_loopback xsk_diag
  ipvlan rds tipc smc algif_hash nft_chain_nat nft_masq nft_nat nft_queue nfnetlink_queue
  bridge br_netfilter bonding 8021q macvlan vrf wireguard sch_ingress cls_matchall act_mirred
  xfrm_user esp4 esp6 authenc seqiv echainiv cbc gcm ip_vs ip_vs_rr nf_conntrack_netlink fuse
  nft_redir nft_reject_inet nft_reject_ipv4 nft_reject_ipv6 nft_numgen nft_hash nft_fib_inet nft_limit nft_log nf_log_syslog
  xt_nat xt_REDIRECT xt_MASQUERADE xt_conntrack ipt_REJECT ip6t_REJECT)
# Arguments of scripts/config. First, more modules by their options: localmodconfig does not find these in the Makefiles.
edits=(-m L2TP -e L2TP_V3 -m L2TP_IP)

# Options to switch on and off, and those that the result must have. The caller adds its own, also to the lists above.
on=(DEBUG_INFO_NONE KERNEL_GZIP) required=(KPROBES KALLSYMS_ALL)
off=(KERNEL_ZSTD DEBUG_INFO DEBUG_INFO_BTF DEBUG_INFO_BTF_MODULES DEBUG_INFO_DWARF_TOOLCHAIN_DEFAULT MODULE_SIG_ALL)
# What no guest has or uses, and takes long to build or to start. Network, security modules and processes stay as they are.
off+=(XEN HYPERV VIRTUALIZATION INTEL_TDX_GUEST AMD_MEM_ENCRYPT X86_SGX X86_MCE X86_CPU_RESCTRL MAXSMP EFI
  SUSPEND HIBERNATION PM SCHED_MC_PRIO CPU_FREQ INTEL_IDLE ACPI_APEI ACPI_PROCESSOR ACPI_THERMAL THERMAL POWERCAP RAS IOMMU_SUPPORT
  CXL_BUS PCIEPORTBUS HOTPLUG_PCI BLK_DEV_NVME BLK_DEV_ZONED BLK_SED_OPAL BLK_CGROUP ETHERNET FB VT INPUT SERIO MEMORY_HOTPLUG
  DAMON ZSWAP KSM CMA LRU_GEN HUGETLBFS FS_ENCRYPTION FS_VERITY QUOTA UNICODE VIRTIO_FS CRYPTO_SELFTESTS DEBUG_WX KFENCE
  STACK_TRACER FTRACE_SYSCALLS HIST_TRIGGERS SYNTH_EVENTS MMIOTRACE BLK_DEV_IO_TRACE MODULE_COMPRESS)
cc=gcc tools=(gcc libelf-dev libssl-dev flex bison bc cpio gawk python3)

# configure SOURCE CONFIG: makes the tree in which the kernel is built.
configure() {
  local key
  # Of a tree that was built with other settings, only what depends on them is built again.
  if [ ! -e "$root$built/.dsi-copied" ]; then
    rm -rf "${root:?}$built"
    say "copying the source of $release"
    mkdir -p "$root$built"
    tar -C "$1" --exclude=./.git -c . | tar -C "$root$built" -x
    touch "$root$built/.dsi-copied"
  fi
  rm -f "$root$built/.dsi-complete"
  cp "$2" "$root$built/.config"
  printf '%s 0 0\n' Module "${modules[@]}" >"$root$built/.lsmod"
  say "configuring $release"
  for key in "${on[@]}"; do edits+=(-e "$key"); done
  for key in "${off[@]}"; do edits+=(-d "$key"); done
  # shellcheck disable=SC2016
  quiet "$log-config.log" in_root "$root" bash -ec '
    cd "$1"; cc=$2; shift 2
    make CC=$cc olddefconfig
    yes "" | make CC=$cc LSMOD=.lsmod localmodconfig
    scripts/config "$@" --set-val NR_CPUS 8 --set-val RCU_CPU_STALL_TIMEOUT 300 --set-str MODULE_SIG_KEY certs/signing_key.pem \
      --set-str SYSTEM_TRUSTED_KEYS "" --set-str SYSTEM_REVOCATION_KEYS ""
    make CC=$cc olddefconfig' sh "$built" "$cc" "${edits[@]}"
  for key in "${required[@]}"; do
    grep -q "^CONFIG_$key=y" "$root$built/.config" ||
      die "the configuration of $release came out without CONFIG_$key (configured in $root$built; its log: $log-config.log)"
  done
  echo "$made" >"$root$built/.dsi-configured"
}

# build_kernel SOURCE CONFIG: builds the kernel `release` in the toolchain root `root`, unless that has been done.
build_kernel() {
  local built=/usr/src/dsi-$release boot=$cache/kernel/$release log=$cache/log/$release made
  made=$(digest "$(declare -p modules edits on off cc)" "$(declare -f configure build_kernel)" "$(cat "$2")")
  [ "$(cat "$boot/.dsi-complete" 2>/dev/null)" = "$made" ] && return
  rm -rf "$boot"
  root_install "$root" "${tools[@]}"
  # A build that was interrupted goes on where it stopped.
  [ "$(cat "$root$built/.dsi-configured" 2>/dev/null)" = "$made" ] || configure "$@"
  say "building $release (up to half an hour on two cores, once for each kernel)"
  quiet "$log-build.log" in_root "$root" make -C "$built" -j"$(nproc)" "CC=$cc" "KERNELRELEASE=$release" \
    KBUILD_BUILD_USER=dsi KBUILD_BUILD_HOST=dsi bzImage modules
  quiet "$log-install.log" in_root "$root" make -C "$built" "CC=$cc" "KERNELRELEASE=$release" \
    INSTALL_MOD_PATH="$built/.installed" modules_install
  mkdir -p "$boot/modules"
  cp "$root$built/arch/x86/boot/bzImage" "$boot/vmlinuz"
  mv "$root$built/.installed/lib/modules/$release" "$boot/modules/"
  cp "$root$built/.config" "$boot/config"
  touch "$root$built/.dsi-complete"
  echo "$made" >"$boot/.dsi-complete"
  say "kernel $release is ready"
}
