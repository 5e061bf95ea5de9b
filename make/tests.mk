# Longer tests

FUZZTIME ?= 10s
BLACKBOX := ./internal/test/blackbox
# The packages that drive a cluster from outside. They are tested with the build tag audit,
# which checks the invariants in pass_audit.go after each pass. Benchmarks, tests of memory and
# the exhaustive search are in other packages, because the audit would distort them.
# The slowest come first, so that no core is idle at the end.
AUDITED := ./internal/test/sim/judge $(BLACKBOX)/members/wayback $(BLACKBOX)/core/leaving ./internal/test/sim/crash ./agents ./pool \
           $(addprefix $(BLACKBOX)/core/,basics rollouts unreplaced capacity trouble timers protection embedding) \
           ./internal/test/sim/scenario ./internal/scaling/reserve ./internal/test/sim/trace
# The packages that use only virtual time, so CI can give them the CPU time that the other tests leave.
SIMULATED := $(filter-out ./agents $(BLACKBOX)/core/basics $(BLACKBOX)/core/trouble,$(AUDITED)) \
             $(addprefix $(BLACKBOX)/,core/defaults clusters/defaults clusters/hooks clusters/mishaps clusters/oldstores members/tasks members/together members/switchover) ./internal/test/sim
# The packages that run real scripts, and wait for them for minutes.
WAITING := ./members ./phonehome ./members/memberstest
# The slowest of the other packages, which start first.
SLOWEST := . $(BLACKBOX)/clusters/fleet ./fakebackend/... ./phonehome/localmachine ./clusters
# The packages that CI tests under the race detector.
CONCURRENT := . ./fakebackend $(BLACKBOX)/core/basics $(BLACKBOX)/core/trouble ./examples/processes
# $(call all-but,PACKAGES) is the rest of the root module.
all-but = $$($(GO) list -tags proof ./... | grep -vxF "$$($(GO) list -tags proof $(1))")
# The tests that make test-all leaves to make verify ONLY=long. It runs only a smaller form of the first two.
LONG := TestExhaustiveOneSlot|TestProp_RandomTraces|TestProp_RandomStories|TestExhaustiveWithLists|TestLadderMutants|TestSoak|Test.*LeavesNothingOnTheHeap|TestFromJournal|TestProp_StoriesRepeat
# The command for the tests that make test-all runs in their usual form.
TEST_ALL = GOGC=400 $(GO) test $(call once,skip) -skip '^($(LONG))$$'

.PHONY: test-all
test-all: have-curl ## run the fast suite, the real scripts and the short form of the slow tests, as CI does
	@$(MAKE) --no-print-directory -j 2 waiting-test computing-test simulation-test

# These packages share the cores with all others, so a slow computer may need more than Go's ten minutes.
.PHONY: waiting-test
waiting-test:
	$(TEST_ALL) -timeout 20m -tags proof,scripts $(WAITING)

.PHONY: computing-test
computing-test:
	$(TEST_ALL) -p 3 -timeout 20m -tags proof,scripts $(SLOWEST) $(call all-but,$(AUDITED) $(SIMULATED) $(WAITING) $(SOURCE_TESTS))
	$(TEST_ALL) -p 3 -timeout 20m -tags proof,scripts,audit $(filter-out $(SIMULATED),$(AUDITED))

# This includes the smaller forms of two long tests. The timeouts allow for the lowest priority.
.PHONY: simulation-test
simulation-test:
	$(TEST_ALL) -timeout 80m -tags proof,scripts,audit $(filter $(AUDITED),$(SIMULATED))
	$(TEST_ALL) -timeout 80m -tags proof,scripts $(filter-out $(AUDITED),$(SIMULATED))
	GOGC=400 $(GO) test -timeout 80m -tags proof -short -run '^TestExhaustiveOneSlot$$' .
	GOGC=400 $(GO) test -timeout 80m -tags proof,audit -run '^TestProp_RandomTraces$$' . -rapid.checks 50

# Run the tests that make test-all leaves out or shortens.
.PHONY: long-test
long-test:
	GOGC=400 $(GO) test -tags proof -timeout 30m -run '^($(LONG))$$' $(call all-but,$(AUDITED))
	GOGC=400 $(GO) test -tags proof,audit -timeout 30m -run '^($(LONG))$$' $(AUDITED)

# Here and in make cross, -run . adds the tests that call verify.Slow. The short form leaves those to slow-race-test.
.PHONY: race
race: ## run the tests without the tag proof under the race detector (needs a C compiler)
	$(GO) test -race -tags scripts -timeout 30m $(if $(SHORT),-short $(CONCURRENT),-run . ./...)
	cd internal/test/e2e/histories && $(GO) test -race $(SHORT) ./...
	$(if $(SHORT),,cd contrib/replicas/etcdtest && $(GO) test -race .)

.PHONY: slow-race-test
slow-race-test:
	$(GO) test -race -tags scripts -run . -timeout 30m -short $(CONCURRENT)

# These modules need servers or a browser, so make e2e or make compat tests them.
WITH_SERVERS := $(PROVIDERS) contrib/pgstore internal/test/compat internal/test/e2e examples/sshfleet contrib/kube examples/operator

# How many modules make examples tests at once.
MODULES_AT_ONCE ?= 2

.PHONY: examples
examples: ## test provisiond and the other modules that need no server but OpenSSH
	@printf '%s\n' $(filter-out $(WITH_SERVERS) $(SKIP:%=examples/%) $(SKIP:%=contrib/%/etcdtest) $(filter contrib/alerttest,$(SKIP:%=contrib/%)),$(NESTED)) | xargs -P $(MODULES_AT_ONCE) -I{} sh -c \
		'cd {} && $(GO) test -parallel 4 -timeout 20m $(SHORT) $(if $(filter userbuild,$(SKIP)),-skip "TestUserBuild|TestReleaseAndPin") ./...' # most of them wait
	cd internal/test/e2e && $(GO) test ./stack ./histories

# Run the tests that make examples leaves out or shortens with SHORT=-short.
.PHONY: long-examples-test
long-examples-test:
	$(GO) -C contrib/github test -run '^TestLoad$$' .
	$(GO) -C examples/dbaas test -run '^TestPlantedBugsAreFound$$' .
	$(GO) -C cmd/provisiond test -run '^(TestASingleDatabaseWaitsForAPerson|TestADirectoryIsDeployedOnlyOnRequest)$$' .

# Build each module and example from a release, as a user would. The short form of make examples builds only a few.
.PHONY: userbuild-test
userbuild-test:
	$(GO) -C internal/tools test -count 1 -timeout 30m ./userbuild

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

.PHONY: histories
histories: ## check that random histories go exactly as in an earlier commit (BASE=HEAD N=100; STORIES=1 for those of the judge)
	@$(GO) run ./internal/test/histories -base "$(or $(BASE),HEAD)" -n "$(or $(N),100)" $(if $(STORIES),-stories)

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
