# Fairlead: everything starts here. `make help` lists it. It needs the toolchains that the README names, and installs the rest.
#
# The demos and the tests build the same units (dev profile, failpoints), so none compiles anything twice. The target folder
# is outside the tree and shared by clones; CARGO_TARGET_DIR chooses another.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.ONESHELL:
.NOTPARALLEL:

CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/fairlead
export CARGO_TARGET_DIR ?= $(CACHE)/target
# Where dev/scripts/setup.sh links the Python and the Go that it installs.
export PATH := $(CACHE)/bin:$(PATH)
export FUZZ_SECONDS ?= 600
DIST ?= $(CACHE)/dist

# RUSTFLAGS replaces the flags of .cargo/config.toml, and RUSTC_WRAPPER its wrapper, which would otherwise add this one.
ifneq ($(and $(RUSTC_WRAPPER),$(RUSTFLAGS),$(if $(findstring tokio_unstable,$(RUSTFLAGS)),,missing)),)
override export RUSTFLAGS += --cfg tokio_unstable
endif

# $(call dev_build,PROGRAM): what developers and the demo run. Naming a test makes cargo take the dev-dependencies' features, among
# them crash points and planted bugs: the same units as `cargo test`.
dev_build = cargo build --locked --workspace --bin $(1) --test tidy
BINARY := $(CARGO_TARGET_DIR)/debug/fairlead
# Where dev/scripts/setup.sh installs Kubernetes' own programs.
KUBERNETES_BIN := $(CACHE)/kubernetes/bin

# Links `etcd` statically, and `fairlead` for glibc 2.34.
PORTABLE_LINK := RUSTC_WRAPPER="$(CURDIR)/dev/scripts/rustc-portable.sh"
# $(call release,ARGUMENTS): a release build of one binary. The --cfg only makes cargo tell a portable one from the other.
release = FAIRLEAD_COMMIT=$$(dev/scripts/commit.sh) $(if $(filter yes,$(PORTABLE)),$(PORTABLE_LINK) cargo rustc --release $(1) -- --cfg portable,cargo build --release $(1))

# $(call prepare,NEEDS,PROFILE[,CPU_MINUTES]): warns of a first build, installs what is missing, builds RocksDB and points cargo at it.
define prepare
[ -d "$(CARGO_TARGET_DIR)/$(2)" ] || echo "make: the first build is long$(if $(3), ($(3) CPU-minutes on an AMD EPYC)); later ones reuse $(CARGO_TARGET_DIR)"
dev/scripts/setup.sh $(1)
dev/scripts/configure-cargo.sh "$(CARGO_TARGET_DIR)"
. dev/scripts/rocksdb.sh "$(CARGO_TARGET_DIR)"
endef

.PHONY: help setup demo test store-demo store-test test-all test-parts conformance machines vm network ingress opensearch s3 trial patroni move back compose helm kubeadm kube-storage lint store bench-store large build pgo dist distcheck verify fix proof performance fuzz

help: ## this list
	@grep -hE '^[a-z0-9-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):[^#]*## (.*)/  make \1\t\2/' | expand -t 20

demo: ## a whole cluster and a prompt to break it with; ARGS="--keep DIR" goes through
	@$(call prepare,build,debug,30)
	$(call dev_build,fairlead)
	exec "$(BINARY)" demo $(ARGS)

test: ## the tests of CI; TEST=words runs those whose names hold them, ARGS="--only store:lib" one binary, ARGS=--resume the rest
	@$(call prepare,test,debug)
	[ ! -x "$(KUBERNETES_BIN)/kube-apiserver" ] || export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	$(if $(filter --part=upgrade,$(ARGS)),dev/scripts/previous-release.sh >/dev/null)
	exec dev/scripts/test.py --cargo=--locked $(ARGS) -- $(TEST)

store-demo: ## three members of the store and a prompt to break them with; builds no Kubernetes
	@$(call prepare,store-demo,debug)
	$(call dev_build,etcd)
	exec "$(CARGO_TARGET_DIR)/debug/etcd" demo $(ARGS)

store-test: ## the tests of the store and its chaos suite; builds no Kubernetes. Takes TEST and ARGS as `make test` does
	@$(call prepare,store-test,debug)
	exec dev/scripts/test.py --cargo=--locked --package=fairlead-store-cli $(ARGS) -- $(TEST)

setup: ## install the build's tools and build RocksDB, for plain cargo and rust-analyzer
	@$(call prepare,build,debug)

test-all: ## `make test`, then each part with the further tests and seeds; PARTS=names runs some, ARGS=--resume the rest
	@[ -z "$(TEST)" ] || exec $(MAKE) --no-print-directory test
	failed=
	for part in $(or $(PARTS),test $$(sed -n 's/^\[part\.\([A-Za-z0-9_-]*\)\]$$/\1/p' dev/scripts/runner/parts.toml)); do
		echo "make: part $$part"
		$(MAKE) --no-print-directory test ARGS="$$([ $$part = test ] || echo --part=$$part) $(ARGS)" || failed+=" $$part"
	done
	[ -z "$$failed" ] || { echo "make: these parts did not pass:$$failed" >&2; exit 1; }

test-parts: ## list the parts of `make test-all`, and those that your changes call for; ARGS=--since=COMMIT
	@dev/scripts/setup.sh python
	dev/scripts/test.py --list-parts $(ARGS)

conformance: ## mixes of our components and upstream's, then our cases for Kubernetes' conformance list, as root; MIXES=names or CLUSTERS=ours runs some
	@if [ -n "$(MIXES)" ] || [ -z "$(CLUSTERS)" ]; then
		FAIRLEAD_MIXES=$(or $(MIXES),all) $(MAKE) --no-print-directory test ARGS=--only=cli:integration TEST=the_script_gives_upstream_s_results
	fi
	[ -z "$(MIXES)" ] || [ -n "$(CLUSTERS)" ] || exit 0
	$(call prepare,conformance,debug)
	$(call dev_build,fairlead)
	export FAIRLEAD_BIN="$(BINARY)" FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	for cluster in $(or $(CLUSTERS),ours); do e2e/conformance/run.sh $$cluster "$${CASES:-}"; done

machines: ## follow the manual on three machines in network namespaces, as root; PACKAGE=FILE.deb tests that package
	@export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	if [ -n "$(PACKAGE)" ]; then FAIRLEAD_PACKAGE="$(PACKAGE)" exec e2e/machines/run.sh $(ARGS); fi
	$(call prepare,machines,debug)
	$(call dev_build,fairlead)
	FAIRLEAD_BIN="$(BINARY)" e2e/machines/run.sh $(ARGS)

vm: ## the package on two Debian machines with systemd and cgroup v2 under qemu, as root; PACKAGE=FILE.deb, ARGS=parts
	@[ -n "$(PACKAGE)" ] || $(MAKE) --no-print-directory build
	$(call prepare,vm,debug)
	tests=$$(cargo build --locked --workspace --test conformance --message-format=json-render-diagnostics |
		jq -r 'select(.target.name == "conformance").executable')
	FAIRLEAD_PACKAGE="$(PACKAGE)" FAIRLEAD_BIN=bin/fairlead FAIRLEAD_CONTAINER_TESTS=$$tests e2e/vm/run.sh $(ARGS)

network: ## an application on three nodes with each network backend, as root; BACKENDS=names runs some
	@FAIRLEAD_BACKENDS="$(or $(BACKENDS),vxlan host-gw ipip bgp vxlan+bridge host-gw+plugins)" $(MAKE) --no-print-directory test ARGS=--only=cli:integration TEST=an_application_works_across_nodes

ingress: ## random Ingresses give the same results as on nginx; SEEDS=500
	@FAIRLEAD_INGRESS_SEEDS=$(or $(SEEDS),500) $(MAKE) --no-print-directory test ARGS=--only=nodeagent/net/ingress:lib TEST=random_ingresses

opensearch: ## a million log lines reach OpenSearch exactly once while it and the agents are killed, as root; LOG_LINES=N
	@$(call prepare,opensearch,debug)
	$(call dev_build,fairlead)
	FAIRLEAD_BIN="$(BINARY)" OPENSEARCH="$(CACHE)/opensearch" LOG_LINES=$(or $(LOG_LINES),1000000) e2e/machines/run.sh logs

s3: ## a cluster loses a namespace and all servers' disks, and comes back from SeaweedFS, as root
	@export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	$(call prepare,s3,debug)
	$(call dev_build,fairlead)
	FAIRLEAD_BIN="$(BINARY)" e2e/machines/run.sh s3

trial: ## `etcd trial` in real etcd clusters under load and faults, 10 minutes each; ETCD="etcd /path/to/etcd-3.6" ARGS="--only equal"
	@$(call prepare,store-test,debug)
	$(call dev_build,etcd)
	e2e/suites/trial.py "$(CARGO_TARGET_DIR)/debug/etcd" $(or $(ETCD),etcd) $(ARGS)

patroni: ## Patroni and PostgreSQL elect a leader and fail over through the JSON gateway
	@$(call prepare,build,debug)
	$(call dev_build,fairlead)
	FAIRLEAD_BIN="$(BINARY)" e2e/suites/patroni.sh $(ARGS)

move: ## three etcd members move under kube-apiserver with a pause of at most 5 s; SIZE=2048 MiB, FAIRLEAD_BIN=FILE skips the build
	@export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	dev/scripts/setup.sh test
	[ -n "$${FAIRLEAD_BIN:-}" ] || $(MAKE) --no-print-directory store
	e2e/suites/move.py --binary "$${FAIRLEAD_BIN:-bin/etcd}" --size $(or $(SIZE),2048) $(ARGS)

back: ## three members go back to etcd under kube-apiserver, then again with kills at each step; SIZE=100 MiB, FAIRLEAD_BIN=FILE skips the build
	@export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	dev/scripts/setup.sh test
	[ -n "$${FAIRLEAD_BIN:-}" ] || $(MAKE) --no-print-directory store
	e2e/suites/back.py --binary "$${FAIRLEAD_BIN:-bin/etcd}" --size $(or $(SIZE),100) $(ARGS)
	e2e/suites/back.py --binary "$${FAIRLEAD_BIN:-bin/etcd}" --size $(or $(SIZE),100) --kills $(ARGS)

# $(call etcd_image,NEEDS): leaves the path of an image of the store's debug build in $$image.
define etcd_image
$(call prepare,$(1),debug)
$(call dev_build,etcd)
images=$$(mktemp -d)
trap 'rm -rf "$$images"' EXIT
dev/scripts/dist.sh --no-notices "$(CARGO_TARGET_DIR)/debug/etcd" "$$images" etcd-image
image=$$(echo "$$images"/etcd-*.oci.tar)
endef

compose: ## check the compose file, and run its command lines and probes in the image, as root
	@$(call etcd_image,compose)
	packaging/tests/compose.py "$$image"

helm: ## install the Helm chart on `fairlead server`, and upgrade, resize and break it under the chaos suite, as root
	@export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	$(call etcd_image,helm)
	[ -n "$${FAIRLEAD_BIN:-}" ] || $(call dev_build,fairlead)
	ETCD_IMAGE=$$image FAIRLEAD_BIN=$${FAIRLEAD_BIN:-$(BINARY)} e2e/machines/run.sh helm

kubeadm: ## kubeadm's init, two joins and an upgrade with the image, as root; OLD_IMAGE=FILE.oci.tar upgrades from that
	@$(call etcd_image,kubeadm)
	packaging/tests/kubeadm.py "$$image" $(if $(OLD_IMAGE),"$(OLD_IMAGE)")

kube-storage: ## the storage layer and watch cache of k8s.io/apiserver 0.37 on the store; needs Go. ARGS=-test.run=PATTERN runs some
	@$(call prepare,store-demo,debug)
	$(call dev_build,etcd)
	built=$$(realpath "$(CARGO_TARGET_DIR)")
	dev/scripts/go-build.sh store/cli/tests/kubernetes-storage "$$built/kubernetes-storage"
	"$$built/kubernetes-storage" -store "$$built/debug/etcd" -test.v -test.timeout=30m $(ARGS)

lint: ## rustfmt's check and clippy, tests included; ruff, mypy, shellcheck, gofmt and go vet for new files
	@$(call prepare,build,debug)
	dev/scripts/lint_scripts.py
	dev/scripts/lint.sh --locked --workspace

store: ## bin/etcd: the store and its commands, without Kubernetes (release profile); PORTABLE=yes links it statically
	@$(call prepare,store,release)
	$(call release,--config profile.release.lto=false --locked --package fairlead-store-cli --bin etcd)
	mkdir -p bin
	# `make build` leaves a link to bin/fairlead here.
	rm -f bin/etcd
	install -m 755 "$(CARGO_TARGET_DIR)/release/etcd" bin/etcd

bench-store: ## the store's benchmark beside the etcd on PATH; builds no Kubernetes. ARGS="--only upkeep --scale 0.25"
	@$(MAKE) --no-print-directory store
	$(call prepare,store,release)
	$(call release,--config profile.release.lto=false --locked --package fairlead-bench --no-default-features --bin store-bench)
	FAIRLEAD_BIN="$(CURDIR)/bin/etcd" exec "$(CARGO_TARGET_DIR)/release/store-bench" $(ARGS)

large: ## three members with 30 GB of pods each under faults, and one with 100 GB in 2 GiB of memory, as root; ARGS="--only one --size 5", FAIRLEAD_BIN=FILE and BENCH_BIN=FILE skip the builds
	@[ -n "$${FAIRLEAD_BIN:-}" ] || $(MAKE) --no-print-directory store
	@[ -n "$${BENCH_BIN:-}" ] || $(MAKE) --no-print-directory bench-store ARGS=--list >/dev/null
	e2e/suites/large.py --binary "$${FAIRLEAD_BIN:-bin/etcd}" --bench "$${BENCH_BIN:-$(CARGO_TARGET_DIR)/release/store-bench}" $(ARGS)

build: ## bin/fairlead, and bin/etcd, a link to it (release profile); PORTABLE=yes links it for glibc 2.34
	@$(call prepare,build,release,58)
	$(call release,--locked --package fairlead-cli --bin fairlead)
	mkdir -p bin
	install -m 755 "$(CARGO_TARGET_DIR)/release/fairlead" bin/fairlead
	ln -sfn fairlead bin/etcd

pgo: ## `make build` with profile-guided optimization: builds twice; `make dist FROM=bin/fairlead` packages it
	@$(call prepare,build,release)
	FAIRLEAD_COMMIT=$$(dev/scripts/commit.sh) dev/scripts/pgo.sh $(STEPS)

dist: ## tarballs, a Debian package and OCI images in DIST (~/.cache/fairlead/dist); FROM=fairlead or STORE_FROM=etcd skips the build
ifeq ($(FROM)$(STORE_FROM),)
	@$(call prepare,dist,dist)
	export FAIRLEAD_COMMIT=$$(dev/scripts/commit.sh) $(PORTABLE_LINK)
	if [ "$(PGO)" != no ] && dev/scripts/llvm-profdata.sh >/dev/null; then
		PGO_PROFILE=dist dev/scripts/pgo.sh
		built="$(CARGO_TARGET_DIR)/pgo/dist"
	else
		[ "$(PGO)" = no ] || echo "make: building without profile-guided optimization" >&2
		cargo build --profile dist --locked --package fairlead-cli --package fairlead-store-cli --bin fairlead --bin etcd
		built="$(CARGO_TARGET_DIR)/dist"
	fi
	dev/scripts/dist.sh "$$built/fairlead" "$(DIST)"
	dev/scripts/dist.sh "$$built/etcd" "$(DIST)/store"
else
	@dev/scripts/setup.sh dist
	[ ! -L "$(STORE_FROM)" ] || [ "$$(readlink "$(STORE_FROM)")" != fairlead ] || { echo "make: $(STORE_FROM) is a link to fairlead: run make store" >&2; exit 1; }
	[ -z "$(FROM)" ] || dev/scripts/dist.sh "$(FROM)" "$(DIST)"
	[ -z "$(STORE_FROM)" ] || dev/scripts/dist.sh "$(STORE_FROM)" "$(DIST)/store"
endif

distcheck: ## install and run what `make dist` wrote, and `cargo install`, as root; STEPS="deb image:demo" runs some
	@dev/scripts/setup.sh distcheck
	e2e/suites/check-dist.sh "$(DIST)" $(STEPS)

verify: ## what a change must pass: format, lints, documentation, tests and tidy; changes no source file
	@$(call prepare,test,debug)
	dev/scripts/lint_scripts.py
	dev/scripts/lint.sh --locked --workspace
	dev/scripts/features.py
	RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --no-deps --document-private-items
	$(MAKE) --no-print-directory test

fix: ## let the tools repair format and lints
	@$(call prepare,build,debug)
	cargo fmt --all
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

proof: ## write the results of docs/reliability.md, in two hours after the builds; resumes. PROOF=names runs those at full length instead
	@$(call prepare,proof,release)
	dev/scripts/proof.sh $(PROOF)

performance: ## write the figures of docs/performance.md, in 90 minutes after the build, as root; resumes. ETCD=PATH of etcd 3.5, FAIRLEAD_BIN=FILE skips the build
	@dev/scripts/setup.sh performance
	exec python3 -B dev/scripts/performance/main.py --etcd "$(or $(ETCD),etcd)" $(ARGS)

fuzz: ## every fuzz target, FUZZ_SECONDS (600) of CPU each; FUZZ=name runs one
	@dev/scripts/setup.sh test
	dev/scripts/fuzz.sh $(FUZZ)
