# Entry points for building and testing. Each target installs what it needs (as root, on Debian 12 or 13) and
# caches it outside the checkout, in $DSI_CACHE (default ~/.cache/dsi). The scripts in scripts/ do the work.

KERNEL ?= default
PACKETS ?= 1000000
CYCLES ?= 500
MINUTES ?= 60
SECONDS ?= 60
SCHEDULES ?= 10000
TURNS ?= 0 1 2 3 4 5 6 7
# Timeouts for the long suites, in seconds: for the whole run and for one test.
LONG = QEMU_LIMIT=43200 TEST_LIMIT=43200
export DSI_CACHE

.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(MAKEFILE_LIST))

# These targets only run long QEMU suites, one after the other: those in `suites`, or else the one named after the target.
$(addprefix check-,ansible boot confinement containers dkms dkms-amd64 docker first-month fleet hosting kubernetes posix programs quarantine recovery \
  resolvers rpm sctp selftests selinux services year) $(addprefix bench-,containers joins wire): setup
	@for suite in $(suites); do $(LONG) FILTER=$$suite/ scripts/check qemu || exit; done
suites = $(@:check-%=%)

##@ Start here

demo: setup ### run the demo: two operators, then nginx and PostgreSQL
	@scripts/demo

build: setup ### build smd, ssd and dsictl into target/release
	@cargo build --locked --release --workspace --exclude dsi-qemu-tests --exclude dsi-demo

check-host: setup ### run only the checks that need no QEMU
	@scripts/check host

check-qemu: setup ### run the QEMU suites, or the tests that FILTER=<text> selects
	@scripts/check qemu

check-changed: setup ### run the suites that the changes since BASE touch
	@scripts/check-changed $(BASE)

check: setup ### run the lints, the host tests and the standard QEMU suites
	@scripts/check

##@ Build and release

module: $(if $(KDIR),,setup) ### build dsm.ko into target/module, for KERNEL or against KDIR
	@$(if $(KDIR),scripts/build/module-kdir "$$KDIR",scripts/build-module $(KERNEL))

package: setup ### build the Debian and RPM packages
	@scripts/packaging/package --dkms --rpm --metapackages $(KERNEL)

repo: setup ### build the APT and dnf repositories, signed with REPO_KEY
	@scripts/packaging/repo

ansible: ### build the Ansible collection
	@scripts/packaging/ansible-collection

release: setup ### build a release into target/dist
	@scripts/packaging/release

##@ Test everything, or other kernels and releases

check-all: setup ### run all suites that have not passed, or PARTS; takes hours
	@set -f; scripts/check-all $(PARTS)

check-upgrade: setup ### test a rolling upgrade from the last release, or from FROM
	@kernel=$$(scripts/build/former-release --kernel) && KERNEL=$$kernel FILTER=upgrade/ scripts/check qemu

check-kernels: setup ## run the QEMU suites on each series and flavour of kernel in Debian's archives (FILTER, KERNELS)
	@scripts/checks/kernels

check-custom-kernel: setup ## build a small kernel from the source tree SOURCE and the configuration CONFIG, and run the QEMU suites on it (FILTER)
	@kernel=$$(scripts/kernel/custom "$$SOURCE" "$$CONFIG") && KERNEL=$$kernel scripts/check qemu

check-arm64: setup ## run the module's suites on arm64, some also with 32-bit programs, and the tutorial in a mixed cluster
	@scripts/checks/arm64

check-debug: setup ## run the QEMU suites on a kernel with KASAN, lockdep, kmemleak and UBSAN (FILTER); takes hours
	@scripts/checks/debug

##@ Test packages and installation

check-packages: setup ## test the repositories, DKMS and kernel upgrades with Debian's apt and dnf in temporary roots, and builds with KDIR
	@scripts/checks/kdir
	@scripts/checks/apt
	@scripts/checks/dnf

check-tutorial: setup ## build the release packages, check them with lintian, and run the tutorial with them
	@scripts/packaging/package --lint --dkms --metapackages $(KERNEL)
	@DSI_RELEASE_PACKAGES=1 $(LONG) FILTER=tutorial/ scripts/check qemu

check-dkms: ## on Debian 13 with its cloud kernel: apt install dsi, confine a service, upgrade the module and the kernel, and reboot
check-dkms-amd64: ## run check-dkms with the kernel flavour amd64
check-rpm: ## with Debian's dnf and dracut: install the RPM packages, upgrade under traffic, boot into the boot policy, and remove them
check-boot: ## boot a machine with UEFI Secure Boot and a TPM: signed packages, the boot policy, and what must fail closed
check-ansible: ## take three machines to an enforcing cluster with the Ansible collection, and upgrade them
check-fleet: ## boot machines from an image, with cloud-init or without a disk, and have them join and leave a pool
check-fleet: suites = fleet images

##@ Test real programs

check-programs: ## run unmodified Redis, nginx and PostgreSQL under load, each in its own zone
check-services: ## run Debian's services with their stock units on full machines, confined by one short policy
check-first-month: ## take a mail server, Compose, keepalived, and PHP, Java, Node.js and Python services from infer to enforcing, and replay known surprises
check-first-month: suites = applications runtimes surprises
check-deployed: ## take ten applications without a recipe from infer to enforcing, and through an upgrade, a renewed certificate and a new month
check-deployed: suites = deployed deployed-more
check-confinement: ## look for ways out of a confined zone with systemd, NFS, btrfs, FUSE and Docker on a full machine
check-selinux: ## with SELinux enforcing: DSI's domains and its reports of denials, then the tutorial, services and containers
check-selinux: export DSI_SELINUX = 1
check-selinux: suites = selinux tutorial services containers
check-resolvers: ## run curl, Python, Go, Java and apt under rules with names, through every common resolver
check-containers: ## run Docker, podman and containerd on full machines, with zones by container name and image
check-docker: ## run Docker on full machines: its DNS, NAT and published ports, with the tunnel, the perimeter and firewalld
check-kubernetes: ## run a kubelet, containerd, a CNI bridge and kube-proxy on two full machines, with zones by namespace and labels; imitate other pod networks
check-kubernetes: suites = pod-networks kubernetes rollouts
check-sign-in: setup ## log in with four identity providers through Chromium, and with a Kubernetes service account
	cargo test --locked --workspace --test providers
check-posix: ## run pjdfstest in a zone's private directory on ext4, XFS and btrfs, with and without the module
check-sctp: ## run SCTP over two links, with freeDiameter and osmo-stp
check-sctp: suites = sctp carriers
check-selftests: ## run the kernel's network selftests with and without the module

##@ Test under load, faults and attack

check-attack: setup ## send a million forged packets (PACKETS=<number>) to a test node
	@DSI_ATTACK_PACKETS=$(PACKETS) $(LONG) FILTER=attack/ scripts/check qemu

check-faults: setup ## inject every fault (or TURNS="0 3") at every step of apply, election, replacement and upgrade (FROM), JOBS runs at a time
	@scripts/checks/faults $(TURNS)

check-schedules: setup ## run 10,000 seeded simulations (SCHEDULES=<number>) of three or five servers with network, power and disk failures
	@DSI_SCHEDULES=$(SCHEDULES) cargo test --locked --workspace --lib -- store::tests::schedules --nocapture

check-hosting: ## try every way into a customer's account against its own and a neighbour's files and services

check-quarantine: ## quarantine a customer on two full machines under traffic, and restore them

check-recovery: ## lose the server of three full machines under traffic, and recover it with the recovery code

check-year: ## move the clocks of three servers, a node and a pool through a year, with traffic; everything that expires must warn first
check-year: suites = year full-disk

check-pools: setup ## pass 100,000 simulated machines through a pool of 500 SnIDs, across changes of leader
	@DSI_THOROUGH=1 cargo test --locked --workspace --test integration -- pools::churn --nocapture

soak: setup ## load and unload the module 500 times (CYCLES), then run traffic for an hour (MINUTES); check for data loss and leaks
	@DSI_SOAK_CYCLES=$(CYCLES) DSI_SOAK_MINUTES=$(MINUTES) $(LONG) FILTER=soak/ scripts/check qemu

fuzz: setup ## run coverage-guided fuzzing of the parsers of untrusted input for SECONDS (default 60)
	@env -u SECONDS scripts/checks/fuzz $(SECONDS)

##@ Measure

bench-commands: setup ## measure the time and memory of each dsictl command at 1, 10 and 100 times the usual input; writes target/bench/commands.json
	@cargo build --locked --release --package dsictl --package dsi-ssd --bins --example dsi-fill-store
	@bash -c '. scripts/lib.sh; install_missing time'
	@scripts/bench/commands/main.py $(OPTIONS)

bench-containers: ## measure the time added to a container's start, and the memory after 1,000 starts; writes target/bench/container-*.json
bench-containers: suites = container-starts
bench-containers: bench-pods

bench-pods: setup ## measure a new pod's wait and the cost to established flows, while 100 nodes start 50 pods a second
	@$(MAKE) --no-print-directory check-qemu FILTER=pod-starts/
	@scripts/bench-kernel --config pods

bench-failover: setup ## measure how long dsictl waits when the leader is killed or falls silent
	@scripts/bench/failover

bench-files: setup ## measure instructions per opened file under file rules, compared with AppArmor; writes target/bench/files.json
	@scripts/bench-kernel --files

bench-history: setup ## measure two servers that store and query ten million flow records; writes target/bench/history.json
	@scripts/bench/scale --flows 10000000

bench-identity: setup ## measure the Workload API with 1,000 clients; writes target/bench/identity.json
	@scripts/bench/identity

bench-joins: ## measure 500 machines that join at once, and a policy change on real nodes meanwhile
bench-joins: suites = join-burst

bench-kernel: setup ### measure instructions per operation, beside other systems
	@scripts/bench-kernel

bench-node-map: setup ## measure how long a real node takes for one join into a map of 65,535 nodes
	@cargo build --locked --workspace --release --bins --examples
	@bash -c '. scripts/lib.sh; "$${CARGO_TARGET_DIR:-target}/release/dsi-qemu-tests" --no-build --bound 1800 --filter large-map/'

bench-policy: setup ## measure time and memory for policies of up to a million rules, compared with other systems; writes target/bench/policy.json
	@scripts/bench/policy

bench-programs: setup ## measure instructions per request of nginx, Redis and unbound, with and without DSI; writes target/bench/programs.json
	@scripts/bench-kernel --programs

bench-scale: setup ## measure two servers with up to 10,000 simulated managers; writes target/bench/scale.json
	@scripts/bench/scale

bench-shared-writes: setup ## find cache lines that the module writes from several CPUs, and fail if one is hot; writes target/bench/shared-writes.json
	@scripts/bench-kernel --shared-writes

bench-wire: ## measure instructions per MB at the sender and the receiver of a network link; writes target/bench/wire.json
bench-wire: suites = wire

##@ Maintain the checkout

help: ## list the usual targets, which are marked with ###
	@awk -F ':.*### ' '/^[a-z0-9-]+:.* ### / {printf "make %-14s%s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo
	@echo "make help-all also lists the long suites and the benchmarks."
	@echo "DSI_CACHE=<dir> selects the cache."

help-all: ## list all targets
	@awk -F ':[^#]*###? ' '/^##@ / {print gap substr($$0, 5); gap = "\n"} /^[a-z0-9-]+:.*## / {printf "  make %-20s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## install the packages that the other targets need
	@scripts/setup

kernels: setup ### list the kernels that KERNEL=<release> can select
	@scripts/kernel/tree --list

guest: setup ## build the disk images of the test nodes
	@scripts/guests/image $(KERNEL)

reference: ### regenerate the reference pages in docs/
	@mkdir -p docs/reference && DSP_REFERENCE=write cargo test --locked --quiet --workspace --bins --test reference -- reference_page generated_numbers

fmt: ### format the Rust sources
	@cargo fmt --all
	@scripts/lint module-format --write

clean: ### remove the build output, and keep the cache
	@rm -rf target
