# The suites that `make suites` lists. The Makefile includes this file, and defines what its rules call.

.PHONY: conformance machines vm network ingress opensearch s3 trial patroni move back compose helm kubeadm kube-storage large distcheck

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

large: ## three members with 30 GB of pods each under faults, and one with 100 GB in 2 GiB of memory, as root; ARGS="--only one --size 5", FAIRLEAD_BIN=FILE and BENCH_BIN=FILE skip the builds
	@[ -n "$${FAIRLEAD_BIN:-}" ] || $(MAKE) --no-print-directory store
	@[ -n "$${BENCH_BIN:-}" ] || $(MAKE) --no-print-directory bench-store ARGS=--list >/dev/null
	e2e/suites/large.py --binary "$${FAIRLEAD_BIN:-bin/etcd}" --bench "$${BENCH_BIN:-$(CARGO_TARGET_DIR)/release/store-bench}" $(ARGS)

distcheck: ## install and run what `make dist` wrote, and `cargo install`, as root; STEPS="deb image:demo" runs some
	@dev/scripts/setup.sh distcheck
	e2e/suites/check-dist.sh "$(DIST)" $(STEPS)
