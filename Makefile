# Development tasks of this repository. Run `make` to list them.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO       ?= go
FUZZTIME ?= 10s
# -short makes examples, race, e2e and cross shorter, as in .ci/run
SHORT    ?=
# The modules whose real servers make e2e leaves out. .ci/run gets them from internal/tools/unchanged.
SKIP     :=
# -short is a smoke test, -write writes internal/test/bench/RESULTS.md
BENCHFLAGS ?=
# The seed of every rapid property. make hunt draws its own.
export RAPID_SEED ?= 1

# The other modules of this repository. Code of internal/test/bench/peers that takes
# long to build has the tag peers, which only make bench ONLY=peers sets.
NESTED  := internal/tools internal/test/bench/peers internal/test/e2e internal/test/e2e/clouds contrib/replicas/etcdtest $(patsubst %/go.mod,%,$(wildcard cmd/*/go.mod contrib/*/go.mod examples/*/go.mod))
# Those that rent machines.
PROVIDERS := $(patsubst %/go.mod,%,$(shell grep -l 'contrib/sshboot v' contrib/*/go.mod))
# The build tags that make lint sets. "all" is for the large providers of cmd/provisiond. Their SDKs cost
# no more time as long as it has the same versions as the modules of those providers.
LINTED  := proof,scripts,chromium,nova,moto,hcloud,all
# What make dist builds.
DISTOSES  ?= linux darwin
DISTARCHS ?= amd64 arm64
DISTTAGS  ?= all
# The packages that drive a cluster from outside. They are tested with the build tag audit,
# which checks the invariants in pass_audit.go after each pass. Benchmarks, tests of memory and
# the exhaustive search are in other packages, because the audit would distort them.
# The slowest come first, so that no core is idle at the end.
AUDITED := ./internal/test/sim/judge ./internal/test/blackbox/wayback ./agents ./internal/test/blackbox/leaving ./pool ./internal/test/blackbox ./internal/test/blackbox/rollouts \
           ./internal/test/sim/scenario ./internal/test/sim/crash ./internal/test/blackbox/capacity ./internal/reserve \
           ./internal/test/blackbox/trouble ./internal/test/blackbox/timers ./internal/test/blackbox/protection ./internal/test/sim/trace ./internal/test/blackbox/embedding
# The packages that run real scripts, and wait for them for minutes.
WAITING := ./members ./phonehome ./members/memberstest
# The slowest of the other packages, which start first.
SLOWEST := . ./internal/test/blackbox/tasks ./agents/gitea ./fakebackend/... ./phonehome/localmachine ./internal/test/blackbox/together
# $(call all-but,PACKAGES) is the rest of the root module.
all-but = $$($(GO) list -tags proof ./... | grep -vxF "$$($(GO) list -tags proof $(1))")
# The packages that have no tests without the tag proof.
PROOFS  := ./internal/test/sim/judge ./internal/test/sim/crash ./internal/test/sim/planted ./internal/test/blackbox/wayback
# What make test runs of the slow tests, and their packages: a story with the real scripts, an exhaustive search, crashes,
# whether the planted bugs still apply, and the judge with a group, a pool, a scaler and a cluster. The root package is
# not among them, because its tests take a minute to compile with another tag.
SAMPLES := ExampleTask_run TestExhaustiveStages TestCrashesCostNothing TestCrashesEndNoJob TestALostStoreCostsNoMember \
           TestPlantedBugsAreFound TestProp_G16OverPhonehome TestProp_JobService TestProp_JobSystem TestProp_MembersThatReportNews
SAMPLED := ./members ./members/internal/quorum $(PROOFS)
# The tests that make test-all leaves to make verify ONLY=long. It runs only a smaller form of the first two.
LONG := TestExhaustiveOneSlot|TestProp_RandomTraces|TestProp_RandomStories|TestExhaustiveWithLists|TestLadderMutants|TestSoak|Test.*LeavesNothingOnTheHeap|TestFromJournal|TestProp_StoriesRepeat
# The shell files that make lint checks.
SHELLCHECKED := .ci/run .ci/install $(wildcard phonehome/scripts/*.sh members/scripts/*.sh internal/shell/*.sh) phonehome/localmachine/machine.sh examples/runners/agent.sh $(wildcard agents/*.sh) contrib/github/start.sh agents/gitea/start.sh \
                $(wildcard internal/test/e2e/jobsystems/testdata/bin/* internal/test/e2e/jobsystems/testdata/image/* internal/test/e2e/cluster/testdata/bin/* internal/test/e2e/cluster/testdata/*/*.sh) internal/tools/tidy.sh cmd/provisiond/demo.sh cmd/provisiond/internal/cli/completions/provisiond.bash \
                $(wildcard cmd/provisiond/examples/*.sh cmd/provisiond/examples/*/*.sh agents/slurm/*.sh examples/dbaas/etcd/*.sh) internal/test/e2e/guest/mirror.sh internal/test/e2e/guest/kernel/disk.sh contrib/command/testdata/jobs.sh

# What ONLY can choose. A suite is a target NAME-test, and a benchmark a target bench-NAME.
SUITES     := providers guest agents queues cluster crash replicas pgstore fleet ssh
BENCHMARKS := scale stack peers pace capacity pool replicas pgstore service startup programs clusters shard idle
# $(call chosen,NAMES) is ONLY, and stops make if that has a word that is not among NAMES.
chosen = $(if $(filter-out $(1),$(ONLY)),$(error ONLY="$(ONLY)": choose from $(1)),$(ONLY))
# $(call unless-skipped,MODULE,TEXT) is TEXT, or nothing if SKIP names the module.
unless-skipped = $(if $(filter $(1),$(SKIP)),,$(2))

.PHONY: help
help:
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 } \
		/^e2e:/ { printf "%22sONLY=\"%s\"\n", "", "$(SUITES)" } \
		/^bench:/ { printf "%22sONLY=\"%s\"\n", "", "$(BENCHMARKS)" }' $(MAKEFILE_LIST)
	@echo "docs/CONTRIBUTING.md says what each target needs, and when to run it."

.PHONY: demo
demo: ## run provisiond with local machines: init, status, a reload and a teardown
	@GO=$(GO) cmd/provisiond/demo.sh

.PHONY: demo-library
demo-library: ## run the four examples that show what the library does
	$(GO) run ./examples/quickstart
	$(GO) run ./examples/processes
	cd examples/survive && $(GO) run .
	GO=$(GO) examples/runners/demo.sh

.PHONY: dist
dist: ## build provisiond for Linux and macOS into bin/dist, with its unit and checksums
	rm -rf bin/dist && mkdir -p bin/dist
	for os in $(DISTOSES); do for arch in $(DISTARCHS); do CGO_ENABLED=0 GOOS=$$os GOARCH=$$arch \
		$(GO) -C cmd/provisiond build -tags '$(DISTTAGS)' -trimpath -ldflags='-s -w' -o "$(CURDIR)/bin/dist/provisiond-$$os-$$arch" .; done; done
	cp cmd/provisiond/provisiond.service LICENSE bin/dist
	cd bin/dist && sums=$$(if command -v sha256sum >/dev/null; then sha256sum *; else shasum -a 256 *; fi) && echo "$$sums" >SHA256SUMS

# The fast suite is go test ./... without a tag. The tag proof adds the slow tests, and the tag scripts those that run
# the real scripts. GOGC=400 saves time because compilers and tests allocate much and keep little. make lint vets.
# All packages get the audit, so that the library is compiled only once.
.PHONY: test
test: have-curl ## run the fast suite with the audit, and a sample of each kind of slow test
	GOGC=400 $(GO) test -p 3 -vet=off -tags audit ./...
	GOGC=400 $(GO) test -p 3 -vet=off -tags proof,scripts,audit -short -run '^($(subst $() ,|,$(SAMPLES)))$$' $(SAMPLED)

.PHONY: have-curl
have-curl:
	@command -v curl >/dev/null || { echo "curl is missing: the machines of the tests phone home with it"; exit 1; }

.PHONY: test-all
test-all: have-curl ## run the fast suite, the real scripts and the short form of the slow tests, as CI does
	@$(MAKE) --no-print-directory -j 2 waiting-test computing-test shortened-test

# These packages share the cores with all others, so a slow computer may need more than Go's ten minutes.
.PHONY: waiting-test
waiting-test:
	GOGC=400 $(GO) test -timeout 20m -tags proof,scripts -skip '^($(LONG))$$' $(WAITING)

.PHONY: computing-test
computing-test:
	GOGC=400 $(GO) test -p 3 -timeout 20m -tags proof,scripts -skip '^($(LONG))$$' $(SLOWEST) $(call all-but,$(AUDITED) $(WAITING))
	GOGC=400 $(GO) test -p 3 -timeout 20m -tags proof,scripts,audit -skip '^($(LONG))$$' $(AUDITED)

# The smaller forms of two long tests. They mostly use one core, so they run beside computing-test.
.PHONY: shortened-test
shortened-test:
	GOGC=400 $(GO) test -tags proof -short -run '^TestExhaustiveOneSlot$$' .
	GOGC=400 $(GO) test -tags proof,audit -run '^TestProp_RandomTraces$$' . -rapid.checks 50

# Run the tests that make test-all leaves out or shortens.
.PHONY: long-test
long-test:
	GOGC=400 $(GO) test -tags proof -timeout 30m -run '^($(LONG))$$' $(call all-but,$(AUDITED))
	GOGC=400 $(GO) test -tags proof,audit -timeout 30m -run '^($(LONG))$$' $(AUDITED)

# Here and in make cross, -run . adds the tests that call verify.Slow.
.PHONY: race
race: ## run the tests without the tag proof under the race detector (needs a C compiler)
	$(GO) test -race -tags scripts -run . -timeout 30m $(SHORT) $(if $(SHORT),. ./fakebackend ./internal/test/blackbox ./internal/test/blackbox/trouble ./examples/processes,./...)
	cd internal/test/e2e/histories && $(GO) test -race $(SHORT) ./...
	$(if $(SHORT),,cd contrib/replicas/etcdtest && $(GO) test -race .)

# The modules that are left out here need servers or a browser, so make e2e tests them.
.PHONY: examples
examples: ## test provisiond and the other modules that need no server but OpenSSH
	@printf '%s\n' $(filter-out $(PROVIDERS) contrib/pgstore internal/test/e2e examples/localfleet examples/sshfleet,$(NESTED)) | xargs -P 2 -I{} sh -c 'cd {} && $(GO) test -parallel 4 -timeout 20m $(SHORT) ./...' # most of them wait
	cd internal/test/e2e && $(GO) test ./stack ./histories

# Build each module and example from a release, as a user would. The short form of make examples builds only a few.
.PHONY: userbuild-test
userbuild-test:
	$(GO) -C internal/tools test -count 1 -timeout 30m ./userbuild

.PHONY: e2e
e2e: ## test with real servers and processes (needs root): all suites, or some of
	@$(MAKE) --no-print-directory $(addsuffix -test,$(or $(call chosen,$(SUITES)),$(SUITES)))

# Test the providers against real servers (needs root, OpenSSH, moto and contrib/{libvirt,command}/testdata/packages).
# A provider in SKIP is still tested against its fake server. libvirt and vsphere have none.
.PHONY: providers-test
providers-test:
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	@printf '%s\n' $(filter-out $(addprefix contrib/,$(filter libvirt vsphere,$(SKIP))),$(PROVIDERS)) | xargs -P 2 -I{} $(GO) -C {} test \
		-tags '$(call unless-skipped,openstack,nova),$(call unless-skipped,ec2,moto)' $(if $(filter command,$(SKIP)),-skip TestVirsh) \
		-parallel 8 -timeout $(if $(SHORT),30m,2h) $(SHORT) ./...
	$(call unless-skipped,command,cd internal/test/e2e/clouds && $(GO) test -tags hcloud -parallel 8 $(SHORT) ./hetzner/hcloud)
	cd cmd/provisiond && $(GO) test -tags all -run 'Large|GCE|OpenStack' ./internal/config # their SDKs are compiled by now

# Test on Debian with cloud-init, systemd and OpenSSH (needs root, git history and internal/test/e2e/guest/packages).
.PHONY: guest-test
guest-test:
	cd internal/test/e2e/guest && tree=$$(./debian.sh) && GUEST_TREE=$$tree $(GO) test -parallel 32 -timeout 20m ./...

# Take jobs through the sleep and the networks of a laptop, in real time (needs what guest-test needs).
.PHONY: laptop-test
laptop-test:
	cd internal/test/e2e/guest && tree=$$(./debian.sh) && GUEST_TREE=$$tree $(GO) test -count 1 -parallel 32 -timeout 30m ./laptop ./lifetime -verify

# Test each kind of shutdown on Debian 12 and 13 (needs what guest-test needs).
.PHONY: shutdown-test
shutdown-test:
	cd internal/test/e2e/guest && for suite in bookworm trixie; do \
		tree=$$(./debian.sh $$suite) && GUEST_TREE=$$tree $(GO) test -count 1 -timeout 20m ./withoutssh -run Shutdown -verify || exit; done

# Autoscale real Slurm and Gitea servers, also with provisiond (needs root, gitea, moto, postgresql and internal/test/e2e/jobsystems/testdata/packages; the full form also npm).
# The full form also holds the test server of contrib/github to GitHub's description of its API.
# Go would not notice a change of provisiond, which the tests build themselves, so no result is cached.
.PHONY: agents-test
agents-test: $(if $(SHORT),,bin/api.github.com.json)
	@for program in slurmctld slurmd sbatch munged ip curl git openssl; do PATH=$$PATH:/usr/sbin command -v $$program >/dev/null || { \
		echo "$$program is missing: install Debian's packages" $$(cat internal/test/e2e/jobsystems/testdata/packages) "(their services need not run)"; exit 1; }; done
	@command -v gitea >/dev/null || { echo "gitea is missing: run micromamba create -p DIR -c conda-forge gitea=1.25.5, and add DIR/bin to the PATH"; exit 1; }
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	cd internal/test/e2e/jobsystems && $(GO) test -count 1 -parallel 12 -timeout 20m $(SHORT) -skip ^TestQueue .
	$(if $(SHORT),,cd contrib/github && GITHUB_OPENAPI=$(CURDIR)/bin/api.github.com.json $(GO) test .)

bin/api.github.com.json:
	@command -v npm >/dev/null || { echo "npm is missing: install Debian's package npm"; exit 1; }
	mkdir -p bin && cd bin && archive=$$(npm pack --silent --no-update-notifier @octokit/openapi@23.0.2) && \
		tar -xzf "$$archive" --strip-components 2 package/generated/api.github.com.json && rm "$$archive"

# Run the examples for RQ, Celery and Prometheus under provisiond (needs root and internal/test/e2e/jobsystems/testdata/queues/packages;
# the full form also packages-full). No result is cached, for the same reason as in agents-test.
.PHONY: queues-test
queues-test:
	cd internal/test/e2e/jobsystems && $(GO) test -count 1 -parallel 12 -timeout 20m $(SHORT) -run ^TestQueue .

# Run etcd, NATS, PostgreSQL, Galera, MPICH, PyTorch, Prometheus, RQ, Dask and Kubernetes under provisiond (needs root and what ".ci/install DIR full" installs;
# the short form only internal/test/e2e/cluster/testdata/packages-short). No result is cached, for the same reason as in agents-test.
.PHONY: cluster-test
cluster-test:
	cd internal/test/e2e/cluster && $(GO) test -tags proof -count 1 -v -timeout 60m $(SHORT) . -verify

# Kill a controller again and again: 20,000 simulated and 1,000 real crashes.
.PHONY: crash-test
crash-test:
	$(GO) test -tags proof,audit ./internal/test/sim/crash $(if $(SHORT),,-verify) -timeout 30m
	cd examples/survive && $(GO) test -run TestCrash . $(if $(SHORT),,-verify) -timeout 30m

# Kill, stop and cut off replicas that share clusters over etcd.
.PHONY: replicas-test
replicas-test:
	$(call unless-skipped,replicas,cd contrib/replicas/etcdtest && $(GO) test -tags proof -parallel 16 -timeout 20m $(SHORT) ./faults)
	$(call unless-skipped,replicas,cd contrib/replicas/etcdtest && $(GO) test -tags proof -parallel 16 $(if $(SHORT),-run 'TestServer|Claim|Contract') . ..)

# Test contrib/pgstore through faults, and the alerts in outages (needs postgresql and pgbouncer).
.PHONY: pgstore-test
pgstore-test:
	$(call unless-skipped,pgstore,cd contrib/pgstore && $(GO) test -parallel 16 -timeout 20m $(SHORT) ./...)
	cd internal/test/e2e/outage && $(GO) test -parallel 4 .

# Take examples/dbaas through failovers and restores (needs etcd, postgresql and haproxy). make examples has the short form.
.PHONY: dbaas-test
dbaas-test:
	@for program in etcd pg_ctlcluster /usr/sbin/haproxy; do command -v $$program >/dev/null || { echo "$$program is missing: run .ci/install"; exit 1; }; done
	cd examples/dbaas && $(GO) test -count 1 -timeout 30m -run 'TestShards|TestAForgottenEtcd' . -verify

# Test examples/localfleet, and the status page in a browser (needs chromium).
.PHONY: fleet-test
fleet-test:
	@command -v chromium >/dev/null || { echo "chromium is missing: install Debian's package chromium"; exit 1; }
	@printf '%s\n' examples/localfleet internal/test/e2e/page | xargs -P 2 -I{} sh -c 'cd {} && $(GO) test -tags chromium $(SHORT) ./...'

.PHONY: screenshot
screenshot: ## write docs/status.png (needs chromium)
	cd internal/test/e2e/page && SCREENSHOTS=$(CURDIR)/docs $(GO) test -tags chromium -count 1 -run '^TestPageShowsARollout$$' .

# Test examples/sshfleet (needs OpenSSH's server).
.PHONY: ssh-test
ssh-test:
	@test -x /usr/sbin/sshd || { echo "sshd is missing: install Debian's package openssh-server"; exit 1; }
	cd examples/sshfleet && $(GO) test -timeout 20m $(SHORT) ./...

.PHONY: lint
lint: tidy-check ## run gofmt, go mod tidy, go vet, staticcheck and shellcheck on every module
	shellcheck $(SHELLCHECKED)
	@for patch in internal/test/compat/testdata/planted/*.patch; do git apply --check --unidiff-zero "$$patch" || { echo "out of date: $$patch"; exit 1; }; done
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "not formatted:"; echo "$$unformatted"; exit 1; fi
	@staticcheck=$$($(GO) -C internal/tools tool -n staticcheck); for dir in . $(NESTED); do echo "== $$dir"; \
		(cd "$$dir" && $(GO) vet -tags $(LINTED) ./... && "$$staticcheck" -tags $(LINTED) ./...); done; \
		$(GO) vet -tags audit ./internal/audit; "$$staticcheck" -tags audit ./internal/audit

.PHONY: tidy-check
tidy-check:
	@for dir in . $(NESTED); do (cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh" -diff); done

.PHONY: tidy
tidy: ## run go mod tidy on every module, also on cmd/provisiond
	@for dir in . $(NESTED); do (cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh"); done

.PHONY: bench
bench: ## run the Go benchmarks of the root module, or measure some of
ifdef ONLY
	@$(MAKE) --no-print-directory $(addprefix bench-,$(call chosen,$(BENCHMARKS)))
else
	$(GO) test -run '^$$' -bench . -benchmem ./...
endif

# Check the whole stack, and the driver up to a million nodes, against their targets.
.PHONY: bench-scale
bench-scale: bench-stack
	$(GO) run ./internal/test/bench $(BENCHFLAGS)

# Check that the whole stack's cost is linear from 1,000 to 10,000 nodes.
.PHONY: bench-stack
bench-stack:
	$(GO) run ./internal/test/bench -stack $(BENCHFLAGS)

# Compare with other libraries (takes minutes to build).
.PHONY: bench-peers
bench-peers:
	cd internal/test/bench/peers && $(GO) vet -tags peers ./... && $(GO) test -tags peers ./...
	$(GO) run ./internal/test/bench -peers $(BENCHFLAGS)

# Measure how long clusters take at providers that limit their calls.
.PHONY: bench-pace
bench-pace:
	$(GO) test ./internal/test/bench/pace -run 'TestTable|TestDrawn|TestShare' -bench . -benchtime 1x -v -timeout 0 -seeds 8 -drawn 200
	for provider in azure ec2 gce hetzner vastai; do $(GO) -C contrib/$$provider test -run TestPace -v -count 1 . || exit; done

# Replay spot markets against a Controller and a gang, and measure the CPU time of members (TRACES=directory of trace files; default: invented markets).
.PHONY: bench-capacity
bench-capacity:
	$(GO) test ./internal/test/bench/capacity -run 'TestTable|TestGangs|TestWorkers' -count 1 -v -timeout 0 -measure -traces "$(abspath $(TRACES))"

# Measure the waits, cost and CPU time of a pool, a scaler and a reserve (TRACES=directory of CSV files; default: invented jobs).
.PHONY: bench-pool
bench-pool:
	$(GO) test ./pool ./internal/reserve -run TestMeasure -count 1 -v -timeout 0 -measure -traces "$(abspath $(TRACES))"

# Measure three replicas over etcd: takeovers, commits and memory.
.PHONY: bench-replicas
bench-replicas:
	cd contrib/replicas/etcdtest && $(GO) test -tags proof -run '^$$' -bench . -benchtime 1x -v ./faults

# Compare pgstore with boltstore (needs postgresql and pgbouncer).
.PHONY: bench-pgstore
bench-pgstore:
	cd contrib/pgstore && $(GO) test -run '^$$' -bench . -benchtime 5x

# Check provisiond with 100, 1,000 and 5,000 simulated machines against its targets (needs Linux, and takes about 30 minutes).
.PHONY: bench-service
bench-service:
	$(GO) -C cmd/provisiond build -o "$(CURDIR)/bin/provisiond" .
	$(GO) run ./internal/test/bench/fleet $(BENCHFLAGS)

# Check how soon the examples of clusters are up on local machines (needs Linux, python3 and etcd, and an idle computer).
.PHONY: bench-startup
bench-startup:
	$(GO) -C cmd/provisiond build -o "$(CURDIR)/bin/provisiond" .
	$(GO) run ./internal/test/bench/startup $(BENCHFLAGS)

# Check what a change of a program costs, on local machines and on 1,000 simulated ones (needs Linux, etcd and an idle computer,
# and takes about an hour). The second part runs even if the first misses a target.
.PHONY: bench-programs
bench-programs:
	$(GO) -C cmd/provisiond build -o "$(CURDIR)/bin/provisiond" .
	$(GO) run ./internal/test/bench/startup -changes quorum,single,task -runs 3 $(BENCHFLAGS) || missed=1; \
		$(GO) run ./internal/test/bench/fleet -machines 1000 -kinds supervised,shipped && exit $${missed:-0}

# Check that a manager's cost is linear from 100 to 1,000 clusters of five, and that 200 clusters fare like one, in virtual time.
.PHONY: bench-clusters
bench-clusters:
	$(GO) test ./clusters -run TestMeasureManyClusters -count 1 -v -timeout 0 -measure
	$(GO) test ./internal/test/blackbox/fleet -run 'TestTwins|BeyondItsQuota' -count 1 -v -timeout 0 -measure
	for provider in hetzner vastai; do $(GO) -C contrib/$$provider test -run TestTwins -v -count 1 . || exit; done

# Measure how many checked machines one core of a shard serves, with real TLS and PostgreSQL (needs what dbaas-test needs).
.PHONY: bench-shard
bench-shard:
	cd examples/dbaas && $(GO) test -run '^$$' -bench Shard -timeout 20m . $(BENCHFLAGS)

# Compare the CPU time of an idle hour with that of a release (needs git history).
.PHONY: bench-idle
bench-idle:
	$(GO) test ./internal/test/bench/idle -run TestAgainstARelease -count 1 -v -against 8c218144

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 10s)
	@for package in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' "$$package" | grep '^Fuzz' || true); do \
			echo "== $$package $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 2s "$$package"; \
		done; \
	done

.PHONY: verify
verify: ## run the full form of the tests, and print their figures (hours, but resumes; ONLY=text)
	@GOGC=400 $(GO) -C internal/tools run ./verify -root $(CURDIR) -only "$(ONLY)"

.PHONY: hunt
hunt: ## look for new bugs with a new seed, fuzzing and mutants (SEED=n ONLY=text)
	@$(GO) -C internal/tools run ./verify -root $(CURDIR) -hunt -log bin/hunt.log -seed "$(or $(SEED),0)" -only "$(ONLY)"

.PHONY: api
api: ## write the exported API to testdata/api
	$(GO) test ./internal/test/api -update

.PHONY: compat
compat: ## compare with the releases (needs git history, PostgreSQL and etcd; ONLY=api)
	@internal/test/compat/check.sh $(ONLY)

.PHONY: compat-planted
compat-planted: ## check that make compat finds planted breaks (ONLY=memos)
	@internal/test/compat/planted.sh $(ONLY)

.PHONY: release
release: ## set the versions, commit and tag; pushes nothing (VERSION=v0.1.0)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" tag "$(VERSION)"

.PHONY: pin
pin: ## make the modules require each other at COMMIT (default main)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" pin "$(or $(COMMIT),main)"

# go vet also checks the types of the tests. With a single analyzer it takes a quarter
# of the time.
.PHONY: cross
cross: ## test on 32 bits, build for macOS and Windows
	GOARCH=386 CGO_ENABLED=0 $(GO) build . ./fakebackend ./metrics
ifeq ($(SHORT),)
	@mkdir -p bin && printf 'package main\n\nfunc main() {}\n' > bin/nothing.go
	@if GOARCH=386 CGO_ENABLED=0 $(GO) run bin/nothing.go 2> /dev/null; then GOARCH=386 CGO_ENABLED=0 $(GO) test -tags scripts -run . -timeout 30m ./...; \
	else echo "this kernel cannot run 32-bit programs: no tests"; fi
endif
	$(if $(SHORT),,GOOS=darwin GOARCH=arm64 $(GO) build . ./fakebackend ./phonehome/...)
	GOOS=windows GOARCH=amd64 $(GO) build . ./fakebackend ./phonehome/...
	$(if $(SHORT),,cd contrib/boltstore && GOOS=darwin GOARCH=arm64 $(GO) vet -bool .)
	cd contrib/boltstore && GOOS=windows GOARCH=amd64 $(GO) vet -bool .
	$(if $(SHORT),,cd contrib/command && GOOS=darwin GOARCH=arm64 $(GO) vet -bool ./...)
	cd contrib/command && GOOS=windows GOARCH=amd64 $(GO) build $(if $(SHORT),./internal/program,./...)
	$(if $(SHORT),,cd cmd/provisiond && GOOS=darwin GOARCH=arm64 $(GO) vet -bool ./...)
	$(if $(SHORT),,cd cmd/provisiond && GOOS=linux GOARCH=arm64 CGO_ENABLED=0 $(GO) vet -bool ./...)
