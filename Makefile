# Development tasks of this repository. Run `make` to list them.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

GO       ?= go
FUZZTIME ?= 10s
FLOOR    ?= 95
# -short makes race, providers-test, agents-test, crash-test, replicas-test, pgstore-test, fleet-test,
# ssh-test and cross shorter, as in .ci/run
SHORT    ?=
# -short is a smoke test, -write writes internal/test/bench/RESULTS.md
BENCHFLAGS ?=
# The seed of every rapid property. make hunt draws its own.
export RAPID_SEED ?= 1

# The other modules of this repository. Code of internal/test/bench/peers that takes
# long to build has the tag peers, which only bench-peers sets.
NESTED  := internal/tools internal/test/bench/peers internal/test/bench/stack internal/test/sim/histories internal/test/e2e/guest internal/test/e2e/jobsystems internal/test/e2e/clouds internal/test/e2e/outage internal/test/e2e/page contrib/replicas/etcdtest $(patsubst %/go.mod,%,$(wildcard cmd/*/go.mod contrib/*/go.mod examples/*/go.mod))
# Those that rent machines.
PROVIDERS := $(patsubst %/go.mod,%,$(shell grep -l 'contrib/sshboot v' contrib/*/go.mod))
# The build tags that make lint sets. "all" is for the large providers of cmd/provisiond. Their SDKs cost
# no more time as long as it has the same versions as the modules of those providers.
LINTED  := proof,chromium,nova,moto,hcloud,all
# What make dist builds.
DISTARCHS ?= amd64 arm64
DISTTAGS  ?= all
# The packages that drive a cluster from outside. They are tested with the build tag audit,
# which checks the invariants in pass_audit.go after each pass. Benchmarks, tests of memory and
# the exhaustive search are in other packages, because the audit would distort them.
AUDITED := ./internal/test/blackbox ./internal/test/blackbox/capacity ./internal/test/blackbox/leaving ./internal/test/sim/scenario ./internal/test/sim/trace ./internal/test/blackbox/trouble \
           ./internal/test/sim/crash ./internal/test/sim/judge ./pool ./agents ./internal/reserve
# The shell files that make lint checks.
SHELLCHECKED := $(wildcard phonehome/scripts/*.sh) phonehome/localmachine/machine.sh examples/runners/agent.sh agents/shim.sh contrib/github/start.sh agents/gitea/start.sh \
                $(wildcard internal/test/e2e/jobsystems/testdata/bin/* internal/test/e2e/jobsystems/testdata/image/*) internal/tools/tidy.sh cmd/provisiond/demo.sh
# The files that make cover checks.
COVERED := identity.go shape.go shape_desired.go backoff.go instant.go observation.go effect.go state.go node.go fold.go decide.go config.go executor.go pass.go driver.go driver_status.go driver_update.go leave.go node_health.go pass_leave.go pass_inventory.go rollout.go pass_rollout.go pass_gate.go store.go driver_store.go capacity.go pass_capacity.go rollout_standins.go journal.go

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: demo
demo: ## show provisiond with local machines: init, run, status, a reload and a teardown
	@GO=$(GO) cmd/provisiond/demo.sh

.PHONY: demo-library
demo-library: ## run the four examples that show what the library does
	$(GO) run ./examples/quickstart
	$(GO) run ./examples/processes
	cd examples/survive && $(GO) run .
	GO=$(GO) examples/runners/demo.sh

.PHONY: dist
dist: ## build provisiond for Linux into bin/dist, with its systemd unit and checksums (takes minutes)
	rm -rf bin/dist && mkdir -p bin/dist
	for arch in $(DISTARCHS); do CGO_ENABLED=0 GOOS=linux GOARCH=$$arch \
		$(GO) -C cmd/provisiond build -tags '$(DISTTAGS)' -trimpath -ldflags='-s -w' -o "$(CURDIR)/bin/dist/provisiond-linux-$$arch" .; done
	cp cmd/provisiond/provisiond.service LICENSE bin/dist
	cd bin/dist && sums=$$(if command -v sha256sum >/dev/null; then sha256sum *; else shasum -a 256 *; fi) && echo "$$sums" >SHA256SUMS

# Slow tests have the build tag proof: the exhaustive search, random traces, planted
# bugs and others. Without the tag, go test ./... runs the fast suite; use it after
# every edit. GOGC=400 saves time because the slow tests allocate much and keep little.
.PHONY: test
test: ## run the fast suite and the short form of the slow tests
	GOGC=400 $(GO) test -p 3 -tags proof -skip '^TestProp_RandomTraces$$' $$($(GO) list -tags proof ./... | grep -vxF "$$($(GO) list -tags proof $(AUDITED))") # some packages only wait
	GOGC=400 $(GO) test -p 3 -tags proof,audit $(AUDITED)
	GOGC=400 $(GO) test -tags proof,audit -run '^TestProp_RandomTraces$$' .

.PHONY: race
race: ## run the fast suite under the race detector (needs a C compiler)
	$(GO) test -race $(SHORT) $(if $(SHORT),. ./fakebackend ./internal/test/blackbox ./internal/test/blackbox/trouble ./examples/processes,./...)
	cd internal/test/sim/histories && $(GO) test -race $(SHORT) ./...
	$(if $(SHORT),,cd contrib/replicas/etcdtest && $(GO) test -race .)

# The providers, pgstore and the two fleets have their own targets, because their tests need
# servers and a browser.
.PHONY: examples
examples: ## test cmd/provisiond and the other modules, except the providers, pgstore and the two fleets (needs OpenSSH)
	@printf '%s\n' $(filter-out $(PROVIDERS) contrib/pgstore internal/test/e2e/outage internal/test/e2e/guest internal/test/e2e/jobsystems internal/test/e2e/page examples/localfleet examples/sshfleet,$(NESTED)) | xargs -P 2 -I{} sh -c 'cd {} && $(GO) test ./...' # most of them wait

.PHONY: providers-test
providers-test: ## test the providers against real servers (needs root, OpenSSH, moto and contrib/{libvirt,command}/testdata/packages)
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	@printf '%s\n' $(PROVIDERS) | xargs -P 2 -I{} sh -c 'cd {} && $(GO) test -tags nova,moto -parallel 8 -timeout $(if $(SHORT),30m,2h) $(SHORT) ./...'
	cd internal/test/e2e/clouds && $(GO) test -tags hcloud -parallel 8 $(SHORT) ./hetzner/hcloud

.PHONY: guest-test
guest-test: ## test on Debian with cloud-init, systemd and OpenSSH (needs root, git history and internal/test/e2e/guest/packages)
	cd internal/test/e2e/guest && tree=$$(./debian.sh) && GUEST_TREE=$$tree $(GO) test -parallel 32 -timeout 20m ./...

# The full form also holds the test server of contrib/github to GitHub's description of its API.
# Go would not notice a change of provisiond, which the tests build themselves, so no result is cached.
.PHONY: agents-test
agents-test: $(if $(SHORT),,bin/api.github.com.json) ## autoscale real Slurm and Gitea servers, also with provisiond (needs root, gitea, moto, postgresql and internal/test/e2e/jobsystems/testdata/packages; the full form also npm)
	@for program in slurmctld slurmd sbatch munged ip curl git openssl; do PATH=$$PATH:/usr/sbin command -v $$program >/dev/null || { \
		echo "$$program is missing: install Debian's packages" $$(cat internal/test/e2e/jobsystems/testdata/packages) "(their services need not run)"; exit 1; }; done
	@command -v gitea >/dev/null || { echo "gitea is missing: run micromamba create -p DIR -c conda-forge gitea=1.25.5, and add DIR/bin to the PATH"; exit 1; }
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	cd internal/test/e2e/jobsystems && $(GO) test -count 1 -parallel 12 -timeout 20m $(SHORT) .
	$(if $(SHORT),,cd contrib/github && GITHUB_OPENAPI=$(CURDIR)/bin/api.github.com.json $(GO) test .)

bin/api.github.com.json:
	@command -v npm >/dev/null || { echo "npm is missing: install Debian's package npm"; exit 1; }
	mkdir -p bin && cd bin && archive=$$(npm pack --silent --no-update-notifier @octokit/openapi@23.0.2) && \
		tar -xzf "$$archive" --strip-components 2 package/generated/api.github.com.json && rm "$$archive"

.PHONY: crash-test
crash-test: ## kill a controller again and again: 20,000 simulated and 1,000 real crashes
	$(GO) test -tags proof,audit ./internal/test/sim/crash $(if $(SHORT),,-verify) -timeout 30m
	cd examples/survive && $(GO) test -run TestCrash . $(if $(SHORT),,-verify) -timeout 30m

.PHONY: replicas-test
replicas-test: ## kill, stop and cut off replicas that share clusters over etcd
	cd contrib/replicas/etcdtest && $(GO) test -tags proof -parallel 16 -timeout 20m $(SHORT) ./faults
	cd contrib/replicas/etcdtest && $(GO) test -tags proof -parallel 16 $(if $(SHORT),-run 'TestServer|Claim|Contract') . ..

.PHONY: pgstore-test
pgstore-test: ## test contrib/pgstore through faults, and the alerts in outages (needs postgresql and pgbouncer)
	cd contrib/pgstore && $(GO) test -parallel 16 -timeout 20m $(SHORT) ./...
	cd internal/test/e2e/outage && $(GO) test -parallel 4 .

.PHONY: fleet-test
fleet-test: ## test examples/localfleet (needs chromium)
	@command -v chromium >/dev/null || { echo "chromium is missing: install Debian's package chromium"; exit 1; }
	@printf '%s\n' examples/localfleet internal/test/e2e/page | xargs -P 2 -I{} sh -c 'cd {} && $(GO) test -tags chromium $(SHORT) ./...'

.PHONY: screenshot
screenshot: ## write docs/status.png (needs chromium)
	cd internal/test/e2e/page && SCREENSHOTS=$(CURDIR)/docs $(GO) test -tags chromium -count 1 -run '^TestPageShowsARollout$$' .

.PHONY: ssh-test
ssh-test: ## test examples/sshfleet (needs OpenSSH's server)
	@test -x /usr/sbin/sshd || { echo "sshd is missing: install Debian's package openssh-server"; exit 1; }
	cd examples/sshfleet && $(GO) test -timeout 20m $(SHORT) ./...

.PHONY: lint
lint: ## run gofmt, go mod tidy, go vet and staticcheck on every module, and shellcheck
	shellcheck $(SHELLCHECKED)
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "not formatted:"; echo "$$unformatted"; exit 1; fi
	@staticcheck=$$($(GO) -C internal/tools tool -n staticcheck); for dir in . $(NESTED); do echo "== $$dir"; \
		(cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh" -diff && $(GO) vet -tags $(LINTED) ./... && "$$staticcheck" -tags $(LINTED) ./...); done; \
		$(GO) vet -tags audit ./internal/audit; "$$staticcheck" -tags audit ./internal/audit

.PHONY: tidy
tidy: ## run go mod tidy on every module; by itself it does not work in cmd/provisiond
	@for dir in . $(NESTED); do (cd "$$dir" && GO=$(GO) "$(CURDIR)/internal/tools/tidy.sh"); done

.PHONY: bench
bench: ## run every benchmark
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: bench-scale
bench-scale: bench-stack ## check the whole stack, and the driver up to a million nodes, against their targets
	$(GO) run ./internal/test/bench $(BENCHFLAGS)

.PHONY: bench-stack
bench-stack: ## check that the whole stack's cost is linear from 1,000 to 10,000 nodes
	$(GO) run ./internal/test/bench -stack $(BENCHFLAGS)

.PHONY: bench-peers
bench-peers: ## compare with other libraries (takes minutes to build)
	cd internal/test/bench/peers && $(GO) vet -tags peers ./... && $(GO) test -tags peers ./...
	$(GO) run ./internal/test/bench -peers $(BENCHFLAGS)

.PHONY: bench-pace
bench-pace: ## measure how long clusters take at providers that limit their calls
	$(GO) test ./internal/test/bench/pace -run 'TestTable|TestDrawn|TestShare' -bench . -benchtime 1x -v -timeout 0 -seeds 8 -drawn 200
	for provider in azure ec2 gce hetzner vastai; do $(GO) -C contrib/$$provider test -run TestPace -v -count 1 . || exit; done

.PHONY: bench-capacity
bench-capacity: ## replay spot markets against a Controller (TRACES=directory of trace files; default: invented markets)
	$(GO) test ./internal/test/bench/capacity -run TestTable -count 1 -v -timeout 0 -measure -traces "$(abspath $(TRACES))"

.PHONY: bench-pool
bench-pool: ## measure the waits, cost and CPU time of a pool, a scaler and a reserve (TRACES=directory of CSV files; default: invented jobs)
	$(GO) test ./pool ./internal/reserve -run TestMeasure -count 1 -v -timeout 0 -measure -traces "$(abspath $(TRACES))"

.PHONY: bench-replicas
bench-replicas: ## measure three replicas over etcd: takeovers, commits and memory
	cd contrib/replicas/etcdtest && $(GO) test -tags proof -run '^$$' -bench . -benchtime 1x -v ./faults

.PHONY: bench-pgstore
bench-pgstore: ## compare pgstore with boltstore (needs postgresql and pgbouncer)
	cd contrib/pgstore && $(GO) test -run '^$$' -bench . -benchtime 5x

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 10s)
	@for package in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' "$$package" | grep '^Fuzz' || true); do \
			echo "== $$package $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 2s "$$package"; \
		done; \
	done

.PHONY: verify
verify: ## run the full form of the tests with a fixed seed, and print their figures (ONLY=text)
	@GOGC=400 $(GO) -C internal/tools run ./verify -root $(CURDIR) -only "$(ONLY)"

.PHONY: hunt
hunt: ## look for unknown bugs with a new seed, fuzzing and mutants (hours; SEED=n ONLY=text)
	@$(GO) -C internal/tools run ./verify -root $(CURDIR) -hunt -log bin/hunt.log -seed "$(or $(SEED),0)" -only "$(ONLY)"

.PHONY: cover
cover: ## check that the central files have FLOOR (default 95) % statement coverage
	@mkdir -p bin
	$(GO) test -tags proof -coverpkg=. -coverprofile=bin/cover.out ./...
	@$(GO) -C internal/tools run ./coverfloor -floor $(FLOOR) -profile $(CURDIR)/bin/cover.out $(COVERED)

.PHONY: api
api: ## write the exported API to testdata/api
	$(GO) test ./internal/test/api -update

.PHONY: compat
compat: ## compare with the releases (needs git history and PostgreSQL; ONLY="api stores/pools etcd labels routes metrics shapes flags")
	@internal/test/compat/check.sh $(ONLY)

.PHONY: compat-planted
compat-planted: ## check that make compat finds planted breaks (ONLY="memos api" chooses patches)
	@internal/test/compat/planted.sh $(ONLY)

.PHONY: release
release: ## set the versions of all modules, commit and tag; pushes nothing (VERSION=v0.1.0)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" tag "$(VERSION)"

.PHONY: pin
pin: ## make the modules require each other at COMMIT (default main)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" pin "$(or $(COMMIT),main)"

# go vet also checks the types of the tests. With a single analyzer it takes a quarter
# of the time.
.PHONY: cross
cross: ## test on 32 bits, build for macOS and Windows
	@mkdir -p bin && printf 'package main\n\nfunc main() {}\n' > bin/nothing.go
	@if GOARCH=386 CGO_ENABLED=0 $(GO) run bin/nothing.go 2> /dev/null; then GOARCH=386 CGO_ENABLED=0 $(GO) test ./...; \
	else echo "this kernel cannot run 32-bit programs: no tests"; GOARCH=386 CGO_ENABLED=0 $(GO) build . ./fakebackend ./metrics; fi
	$(if $(SHORT),,GOOS=darwin GOARCH=arm64 $(GO) build . ./fakebackend ./phonehome/...)
	GOOS=windows GOARCH=amd64 $(GO) build . ./fakebackend ./phonehome/...
	$(if $(SHORT),,cd contrib/boltstore && GOOS=darwin GOARCH=arm64 $(GO) vet -bool .)
	cd contrib/boltstore && GOOS=windows GOARCH=amd64 $(GO) vet -bool .
	$(if $(SHORT),,cd contrib/command && GOOS=darwin GOARCH=arm64 $(GO) vet -bool ./...)
	cd contrib/command && GOOS=windows GOARCH=amd64 $(GO) build $(if $(SHORT),./internal/program,./...)
	$(if $(SHORT),,cd cmd/provisiond && GOOS=darwin GOARCH=arm64 $(GO) vet -bool ./...)
	$(if $(SHORT),,cd cmd/provisiond && GOOS=linux GOARCH=arm64 CGO_ENABLED=0 $(GO) vet -bool ./...)
