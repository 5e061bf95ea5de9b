# After an edit, run "make quick". Before a commit, run "make test lint". "make" lists the other targets.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO ?= go
# The seed of every rapid property. make hunt draws its own.
export RAPID_SEED ?= 1

# .ci/run sets PASSED to a new directory with the program internal/tools/once. make test then notes there which tests
# have passed, and the parts of make test-all leave those out. $(call once,MODE) is the flag of go test for that.
PASSED :=
once = $(if $(PASSED),-exec '$(PASSED)/once -$(1) $(PASSED)')

# It has the flags of make test, which reuses its results.
.PHONY: quick
quick: ## test the core: the root package and the scenario files, in about a minute
	GOGC=400 $(GO) test -vet=off -tags audit . ./internal/test/sim/scenario

# The fast suite is the tests without a tag. The tag proof adds the slow tests, and the tag scripts those that run
# the real scripts. GOGC=400 saves time because compilers and tests allocate much and keep little. make lint vets.
# All packages get the audit, so that the library is compiled only once.
.PHONY: test
test: have-curl ## run the fast suite and a sample of each kind of slow test, in three to four minutes once compiled
	GOGC=400 $(GO) test -p 3 -vet=off -tags audit $(call once,record) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(SOURCE_TESTS))")
	GOGC=400 $(GO) test -p 3 -vet=off -tags proof,scripts,audit -short -run '^($(subst $() ,|,$(SAMPLES)))$$' $(SAMPLED)

.PHONY: lint
lint: tidy-check source-test ## run gofmt, go mod tidy, go vet, staticcheck, shellcheck and the tests of the source
	shellcheck $(SHELLCHECKED)
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "not formatted:"; echo "$$unformatted"; exit 1; fi
	@staticcheck=$$($(GO) -C internal/tools tool -n staticcheck); for dir in . $(NESTED); do echo "== $$dir"; \
		(cd "$$dir" && $(GO) vet -tags $(LINTED) ./... && "$$staticcheck" -tags $(LINTED) ./...); done; \
		$(GO) vet -tags audit ./internal/core/audit; "$$staticcheck" -tags audit ./internal/core/audit

# Go would not notice a change that only the go command of these tests reads, so no result is cached.
.PHONY: source-test
source-test:
	GOGC=400 $(GO) test -count 1 -vet=off -tags proof,audit $(SOURCE_TESTS)

.PHONY: demo
demo: ## run provisiond with local machines: init, status, a reload and a teardown
	@GO=$(GO) cmd/provisiond/demo.sh

.PHONY: demo-library
demo-library: ## run the four examples that show what the library does
	$(GO) run ./examples/quickstart
	$(GO) run ./examples/processes
	cd examples/survive && $(GO) run .
	GO=$(GO) examples/runners/demo.sh

.PHONY: demo-operator
demo-operator: have-kubernetes ## run examples/operator with a real API server, two replicas and local machines
	cd examples/operator && $(GO) run ./demo

.PHONY: demo-kubernetes
demo-kubernetes: have-control-planes ## run examples/kubernetes on local machines: a cluster is created, resized and deleted
	@GO=$(GO) examples/kubernetes/demo.sh

# -short makes examples, race, e2e and cross shorter, as in .ci/run
SHORT ?=
# The other modules of this repository. Code of internal/test/bench/peers that takes
# long to build has the tag peers, which only make bench ONLY=peers sets.
NESTED  := internal/tools internal/test/bench/peers internal/test/compat internal/test/e2e internal/test/e2e/clouds contrib/replicas/etcdtest $(patsubst %/go.mod,%,$(wildcard cmd/*/go.mod contrib/*/go.mod examples/*/go.mod))
# Those that rent machines.
PROVIDERS := $(patsubst %/go.mod,%,$(shell grep -l 'contrib/sshboot v' contrib/*/go.mod))
# The build tags that make lint sets. "all" is for the large providers of cmd/provisiond. Their SDKs cost
# no more time as long as it has the same versions as the modules of those providers.
LINTED  := proof,scripts,planted,chromium,nova,moto,hcloud,apiserver,all
# The packages whose tests start the go command. make lint runs them.
SOURCE_TESTS := ./internal/test/api ./internal/test/seed ./examples/replay
# The packages that have no tests without the tag proof.
PROOFS  := ./internal/test/sim/judge ./internal/test/sim/crash ./internal/test/sim/planted ./internal/test/blackbox/members/wayback
# What make test runs of the slow tests, and their packages: a story with the real scripts, an exhaustive search, crashes,
# whether the planted bugs still apply, and the judge with a group, a pool, a scaler and a cluster. The root package is
# not among them, because its tests take a minute to compile with another tag.
SAMPLES := ExampleTask_run TestExhaustiveStages TestCrashesCostNothing TestCrashesEndNoJob TestALostStoreCostsNoMember \
           TestPlantedBugsAreFound TestProp_G16OverPhonehome TestProp_JobService TestProp_JobSystem TestProp_MembersWithAnEarlierScript
SAMPLED := ./members ./members/internal/quorum $(PROOFS)
# The shell files that make lint checks.
SHELLCHECKED := .ci/run .ci/install $(wildcard phonehome/scripts/*.sh members/scripts/*.sh internal/supervise/shell/*.sh) phonehome/localmachine/machine.sh examples/runners/agent.sh $(wildcard agents/*.sh) contrib/github/start.sh agents/gitea/start.sh \
                $(wildcard internal/test/e2e/jobsystems/testdata/bin/* internal/test/e2e/jobsystems/testdata/image/* internal/test/e2e/cluster/testdata/bin/* internal/test/e2e/cluster/testdata/*/*.sh) internal/tools/tidy.sh cmd/provisiond/demo.sh \
                $(wildcard cmd/provisiond/examples/*.sh cmd/provisiond/examples/*/*.sh agents/slurm/*.sh examples/dbaas/etcd/*.sh examples/kubernetes/*.sh examples/kubernetes/scripts/*.sh) internal/test/e2e/guest/mirror.sh internal/test/e2e/guest/untidy.sh internal/test/e2e/guest/kernel/disk.sh contrib/command/testdata/jobs.sh
# $(call chosen,NAMES) is ONLY, and stops make if that has a word that is not among NAMES.
chosen = $(if $(filter-out $(1),$(ONLY)),$(error ONLY="$(ONLY)": choose from $(1)),$(ONLY))

include make/tests.mk make/servers.mk make/bench.mk make/release.mk

.PHONY: help
help:
	@awk -F ':.*## ' 'FNR == 1 && NR > 1 { print "\n" substr($$0, 3) } \
		/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 } \
		/^e2e:/ { printf "%22sONLY=\"%s\"\n", "", "$(SUITES)" } \
		/^bench:/ { printf "%22sONLY=\"%s\"\n", "", "$(BENCHMARKS)" }' $(MAKEFILE_LIST)
	@printf '\n%s\n' "docs/CONTRIBUTING.md says what each target needs, and when to run it."

.PHONY: have-curl
have-curl:
	@command -v curl >/dev/null || { echo "curl is missing: the machines of the tests phone home with it"; exit 1; }

.PHONY: have-kubernetes
have-kubernetes:
	@command -v etcd >/dev/null || { echo "etcd is missing: install Debian's package etcd-server"; exit 1; }
	@for program in kube-apiserver kube-controller-manager kubectl; do command -v $$program >/dev/null || { \
		echo "$$program is missing: run micromamba create -p DIR -c conda-forge kubernetes=1.34.3, and add DIR/bin to the PATH"; exit 1; }; done

.PHONY: have-control-planes
have-control-planes:
	@for program in etcd etcdctl haproxy openssl kubectl kwok kubeadm-1.33.4 kubeadm-1.34.3; do PATH=$$PATH:/usr/sbin command -v $$program >/dev/null || { \
		echo "$$program is missing: examples/kubernetes/README.md says how to install it"; exit 1; }; done

.PHONY: tidy-check
tidy-check:
	@for dir in . $(NESTED); do (cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh" -diff); done

.PHONY: tidy
tidy: ## run go mod tidy on every module, also on cmd/provisiond
	@for dir in . $(NESTED); do (cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh"); done

.PHONY: api
api: ## write the exported API to testdata/api
	$(GO) test ./internal/test/api -update
