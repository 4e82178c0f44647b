# The ways into the project. Each target sets up what it needs (as root, on Debian 12 or 13) and caches
# it outside of the checkout, in $DSI_CACHE (default ~/.cache/dsi). All work is done by scripts/.

KERNEL ?= newest
PACKETS ?= 1000000
CYCLES ?= 500
MINUTES ?= 60
SECONDS ?= 60
SCHEDULES ?= 10000
TURNS ?= 0 1 2 3 4 5 6 7
# Of what takes long by nature: how long in all, and for one test.
LONG = QEMU_LIMIT=43200 TEST_LIMIT=43200
export DSI_CACHE

.DEFAULT_GOAL := help
.PHONY: help setup demo check check-all check-host check-qemu check-attack check-faults check-programs check-schedules check-selftests check-services check-upgrade check-kernels check-debug soak fuzz build package module guest bench-kernel bench-policy bench-scale bench-wire kernels reference fmt clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@echo "  KERNEL=<release> picks another stock kernel (make kernels lists them); DSI_CACHE=<dir> another cache"

demo: setup ## the two operators of 2004, then nginx and PostgreSQL under a short policy, step by step
	@scripts/demo

check: setup ## every test: format, lints, host tests, module, QEMU suites
	@scripts/check

# Goes on after a failure. The fault matrix, the soak test and other kernels take hours each, and stay on their own.
check-all: setup ## check, and the long suites: services, programs, failover, upgrade, selftests
	@failed=; for target in check check-services check-programs 'check-qemu FILTER=failover/' check-upgrade check-selftests; do \
	  $(MAKE) --no-print-directory $$target || failed="$$failed '$$target'"; \
	done; [ -z "$$failed" ] || { echo "FAILED:$$failed"; exit 1; }

check-host: setup ## only what needs no QEMU: format, lints, host tests
	@scripts/check host

check-qemu: setup ## only the QEMU suites (FILTER=<part of a name> for some of them)
	@scripts/check qemu

check-attack: setup ## a million forged packets (PACKETS=<number>) against a node
	@DSI_ATTACK_PACKETS=$(PACKETS) $(LONG) FILTER=attack/ scripts/check qemu

# One suite a run: those of a run share their programs, and upgrade brings former ones.
check-faults: setup ## every fault (or TURNS="0 3") at every step of apply, election, replacement and upgrade (FROM); hours
	@failed=; for turn in $(TURNS); do for suite in failover upgrade; do \
	  DSI_FAULT_TURN=$$turn FILTER=$$suite/ scripts/check qemu || failed="$$failed $$suite:$$turn"; \
	done; done; [ -z "$$failed" ] || { echo "FAILED: suites and turns$$failed"; exit 1; }

check-programs: setup ## Redis, nginx and PostgreSQL, unchanged, each in its zone under load
	@$(LONG) FILTER=programs/ scripts/check qemu

check-schedules: setup ## 10,000 seeded runs (SCHEDULES=<number>) of three servers whose network and power fail
	@DSI_SCHEDULES=$(SCHEDULES) cargo test --locked --workspace --lib -- store::schedules --nocapture

check-selftests: setup ## the kernel's own network selftests, with the module and without it
	@$(LONG) FILTER=selftests/ scripts/check qemu

check-services: setup ## Debian's services with their own units, on full machines, confined by one short policy
	@$(LONG) FILTER=services/ scripts/check qemu

check-upgrade: setup ## from an earlier revision (FROM, or the last tag) to this one, machine by machine, under traffic
	@FILTER=upgrade/ scripts/check qemu

soak: setup ## 500 loads and unloads (CYCLES), then an hour of load (MINUTES): no byte lost, nothing left or grown
	@DSI_SOAK_CYCLES=$(CYCLES) DSI_SOAK_MINUTES=$(MINUTES) $(LONG) FILTER=soak/ scripts/check qemu

check-kernels: setup ## the QEMU suites on every stock kernel of the archive that has Rust (FILTER, KERNELS)
	@scripts/check-kernels

check-debug: setup ## the QEMU suites on a kernel with KASAN, lockdep, kmemleak and UBSAN (FILTER); hours
	@scripts/check-debug

fuzz: setup ## fuzz what bytes of others reach, with coverage, for SECONDS (60)
	@env -u SECONDS scripts/fuzz $(SECONDS)

build: setup ## smd, ssd and dsictl, into target/release
	@cargo build --locked --release --workspace --exclude dsi-qemu-tests --exclude dsi-demo

package: setup ## Debian packages of DSI, and of the module for KERNEL (docs/install.md)
	@scripts/package $(KERNEL)

module: setup ## dsm.ko for KERNEL, into target/module/<release>
	@scripts/build-module $(KERNEL)

guest: setup ## the disk images of the test nodes
	@scripts/guest-image $(KERNEL)

bench-kernel: setup ## instructions per operation, beside other systems; into target/bench/kernel.json
	@scripts/bench-kernel

bench-policy: setup ## time and memory of policies of up to a million rules, beside other systems; into target/bench/policy.json
	@scripts/bench-policy

bench-scale: setup ## a pair of servers and up to 10,000 simulated managers; into target/bench/scale.json
	@scripts/bench-scale

bench-wire: setup ## instructions per MB at both ends of a network card; into target/bench/wire.json
	@$(LONG) FILTER=wire/ scripts/check qemu

kernels: setup ## the stock kernels of the archive that a module can be built for
	@scripts/kernel-tree --list

setup: ## the packages that everything else needs
	@scripts/setup

reference: ## docs/dsp-reference.md anew, from the schema of the policy language
	@DSP_REFERENCE=write cargo test --locked --quiet -p dsp-schema --test reference

fmt: ## format the Rust sources
	@cargo fmt --all

clean: ## remove what was built in the checkout (the cache stays)
	@rm -rf target
