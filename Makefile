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

.PHONY: help suites setup demo test store-demo store-test test-all test-parts lint store bench-store build pgo dist verify fix proof performance fuzz

# $(call list_targets,FILE)
define list_targets
grep -hE '^[a-z0-9-]+:.*##' $(1) | sed -E 's/^([a-z0-9-]+):[^#]*## (.*)/  make \1\t\2/' | expand -t 20
endef

help:
	@$(call list_targets,Makefile)

include e2e/suites.mk

# A whole cluster and a prompt to break it with; ARGS="--keep DIR" goes through.
demo: ## a whole cluster, and a prompt to break it with
	@$(call prepare,build,debug,30)
	$(call dev_build,fairlead)
	exec "$(BINARY)" demo $(ARGS)

# The tests of CI; TEST=words runs those whose names hold them, ARGS="--only store:lib" one binary, ARGS=--resume the rest.
test: ## CI's tests; TEST=words runs some
	@$(call prepare,test,debug)
	[ ! -x "$(KUBERNETES_BIN)/kube-apiserver" ] || export FAIRLEAD_KUBERNETES_BIN=$${FAIRLEAD_KUBERNETES_BIN:-$(KUBERNETES_BIN)}
	$(if $(filter --part=upgrade,$(ARGS)),dev/scripts/previous-release.sh >/dev/null)
	exec dev/scripts/test.py --cargo=--locked $(ARGS) -- $(TEST)

# Three members of the store and a prompt to break them with; builds no Kubernetes.
store-demo: ## the demo of the store alone
	@$(call prepare,store-demo,debug)
	$(call dev_build,etcd)
	exec "$(CARGO_TARGET_DIR)/debug/etcd" demo $(ARGS)

# The tests of the store and its chaos suite; builds no Kubernetes. Takes TEST and ARGS as `make test` does.
store-test: ## the tests of the store alone
	@$(call prepare,store-test,debug)
	exec dev/scripts/test.py --cargo=--locked --package=fairlead-store-cli $(ARGS) -- $(TEST)

setup: ## prepare for plain cargo and rust-analyzer
	@$(call prepare,build,debug)

# `make test`, then each part with the further tests and seeds; PARTS=names runs some, ARGS=--resume the rest.
test-all: ## the further tests and seeds; PARTS=names runs some
	@[ -z "$(TEST)" ] || exec $(MAKE) --no-print-directory test
	failed=
	for part in $(or $(PARTS),test $$(sed -n 's/^\[part\.\([A-Za-z0-9_-]*\)\]$$/\1/p' dev/scripts/runner/parts.toml)); do
		echo "make: part $$part"
		$(MAKE) --no-print-directory test ARGS="$$([ $$part = test ] || echo --part=$$part) $(ARGS)" || failed+=" $$part"
	done
	[ -z "$$failed" ] || { echo "make: these parts did not pass:$$failed" >&2; exit 1; }

# List the parts of `make test-all`, and those that your changes call for; ARGS=--since=COMMIT.
test-parts: ## list those parts
	@dev/scripts/setup.sh python
	dev/scripts/test.py --list-parts $(ARGS)

# Rustfmt's check and clippy, tests included; ruff, mypy, shellcheck, gofmt and go vet for new files.
suites: ## list the suites on machines and with real programs
	@$(call list_targets,e2e/suites.mk)

lint: ## lint Rust, Python, shell and Go
	@$(call prepare,build,debug)
	dev/scripts/lint_scripts.py
	dev/scripts/lint.sh --locked --workspace

# Bin/etcd: the store and its commands, without Kubernetes (release profile); PORTABLE=yes links it statically.
store: ## bin/etcd, optimized, without Kubernetes
	@$(call prepare,store,release)
	$(call release,--config profile.release.lto=false --locked --package fairlead-store-cli --bin etcd)
	mkdir -p bin
	# `make build` leaves a link to bin/fairlead here.
	rm -f bin/etcd
	install -m 755 "$(CARGO_TARGET_DIR)/release/etcd" bin/etcd

# The store's benchmark beside the etcd on PATH; builds no Kubernetes. ARGS="--only upkeep --scale 0.25".
bench-store: ## the store's benchmark beside etcd
	@$(MAKE) --no-print-directory store
	$(call prepare,store,release)
	$(call release,--config profile.release.lto=false --locked --package fairlead-bench --no-default-features --bin store-bench)
	FAIRLEAD_BIN="$(CURDIR)/bin/etcd" exec "$(CARGO_TARGET_DIR)/release/store-bench" $(ARGS)

# Bin/fairlead, and bin/etcd, a link to it (release profile); PORTABLE=yes links it for glibc 2.34.
build: ## bin/fairlead and bin/etcd, optimized
	@$(call prepare,build,release,58)
	$(call release,--locked --package fairlead-cli --bin fairlead)
	mkdir -p bin
	install -m 755 "$(CARGO_TARGET_DIR)/release/fairlead" bin/fairlead
	ln -sfn fairlead bin/etcd

# `make build` with profile-guided optimization: builds twice; `make dist FROM=bin/fairlead` packages it.
pgo: ## the same with profile-guided optimization
	@$(call prepare,build,release)
	FAIRLEAD_COMMIT=$$(dev/scripts/commit.sh) dev/scripts/pgo.sh $(STEPS)

# Tarballs, a Debian package and OCI images in DIST (~/.cache/fairlead/dist); FROM=fairlead or STORE_FROM=etcd skips the build.
dist: ## tarballs, a Debian package and OCI images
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

# What a change must pass: format, lints, documentation, tests and tidy; changes no source file.
verify: ## what a change must pass
	@$(call prepare,test,debug)
	dev/scripts/lint_scripts.py
	dev/scripts/lint.sh --locked --workspace
	dev/scripts/features.py
	RUSTDOCFLAGS='-D warnings' cargo doc --locked --workspace --no-deps --document-private-items
	$(MAKE) --no-print-directory test

fix: ## repair format and lints
	@$(call prepare,build,debug)
	cargo fmt --all
	cargo clippy --locked --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

# Write the results of docs/reliability.md, in two hours after the builds; resumes. PROOF=names runs those at full length
# instead.
proof: ## write the results of docs/reliability.md (2 hours)
	@$(call prepare,proof,release)
	dev/scripts/proof.sh $(PROOF)

# Write the figures of docs/performance.md, in 90 minutes after the build, as root; resumes. ETCD=PATH of etcd 3.5,
# FAIRLEAD_BIN=FILE skips the build.
performance: ## write the figures of docs/performance.md (90 min)
	@dev/scripts/setup.sh performance
	exec python3 -B dev/scripts/performance/main.py --etcd "$(or $(ETCD),etcd)" $(ARGS)

# Every fuzz target, FUZZ_SECONDS (600) of CPU each; FUZZ=name runs one.
fuzz: ## run the fuzz targets; FUZZ=name runs one
	@dev/scripts/setup.sh test
	dev/scripts/fuzz.sh $(FUZZ)
