# Benchmarks

# What ONLY can choose. Each is a target bench-NAME.
BENCHMARKS := scale stack peers pace capacity pool replicas pgstore service startup programs switchover clusters shard idle kube
# -short is a smoke test, -write writes internal/test/bench/RESULTS.md
BENCHFLAGS ?=
# The packages of the root module that have Go benchmarks.
BENCHMARKED = $(shell for dir in $$($(GO) list -f '{{.Dir}}' ./...); do if grep -qs '^func Benchmark' "$$dir"/*_test.go; then echo "$$dir"; fi; done)

.PHONY: bench
bench: ## run the Go benchmarks of the root module, or measure some of
ifdef ONLY
	@$(MAKE) --no-print-directory $(addprefix bench-,$(call chosen,$(BENCHMARKS)))
else
	$(GO) test -run '^$$' -bench . -benchmem $(BENCHMARKED)
endif

# Run the smallest case of each benchmark that needs no server, to check that it still works. No time or ratio has a limit here.
# Those of capacity, pool, clusters and idle are ordinary tests, which make test-all runs.
.PHONY: bench-test
bench-test: computing-bench-test waiting-bench-test

# The pattern leaves out the cases with 100,000 nodes or more, and three large benchmarks that the first command runs.
.PHONY: computing-bench-test
computing-bench-test:
	$(GO) run ./internal/test/bench -short
	$(GO) run ./internal/test/bench -short -stack
	$(call unless-skipped,peers,$(GO) run ./internal/test/bench -short -peers)
	$(GO) test -tags proof -run '^$$' -bench . -benchtime 1x -skip '/00000$$|//00000$$|^Benchmark(Rollout|Store|ChurnBounded)$$' $(BENCHMARKED)
	$(GO) -C contrib/boltstore test -run '^$$' -bench . -benchtime 1x
	$(GO) test -tags proof ./internal/test/bench/pace -run 'TestTable|TestDrawn' -seeds 1 -case ' 50 nodes' -drawn 1

# It needs Linux and python3.
.PHONY: waiting-bench-test
waiting-bench-test:
	$(GO) -C cmd/provisiond test -count 1 -run '^TestTheBenchmarkRunsToItsEnd$$' .
	$(GO) -C cmd/provisiond build -o "$(CURDIR)/bin/provisiond" .
	$(GO) run ./internal/test/bench/startup -short -examples head-and-workers,gang
	$(GO) run ./internal/test/bench/startup -short -changes task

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
	$(GO) test ./pool ./internal/scaling/reserve -run TestMeasure -count 1 -v -timeout 0 -measure -traces "$(abspath $(TRACES))"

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
		$(GO) run ./internal/test/bench/fleet -machines 1000 -kinds booted,shipped && exit $${missed:-0}

# Measure the pause in writes while PostgreSQL moves to a new machine (needs root, postgresql and an idle computer, and takes about seven minutes).
.PHONY: bench-switchover
bench-switchover:
	cd internal/test/e2e/cluster && $(GO) test -tags proof -count 1 -v -timeout 60m -run '^TestMeasureThePauseOfASwitchover$$' . -verify -measure

# Check that a manager's cost is linear from 100 to 1,000 clusters of five, that hooks add little to it, and that 200 clusters fare like one, in virtual time.
.PHONY: bench-clusters
bench-clusters:
	$(GO) test ./clusters -run 'TestMeasureManyClusters|TestMeasureIdleHooks' -count 1 -v -timeout 0 -measure
	$(GO) test ./internal/test/blackbox/clusters/fleet -run 'TestTwins|BeyondItsQuota' -count 1 -v -timeout 0 -measure
	for provider in hetzner vastai; do $(GO) -C contrib/$$provider test -run TestTwins -v -count 1 . || exit; done

# Measure how many checked machines one core of a shard serves, with real TLS and PostgreSQL (needs what dbaas-test needs).
.PHONY: bench-shard
bench-shard:
	cd examples/dbaas && $(GO) test -run '^$$' -bench Shard -timeout 20m . $(BENCHFLAGS)

# Measure the CPU time of an idle hour, and compare that on memberstest with an earlier commit (needs the history of git; BASE=commit).
.PHONY: bench-idle
bench-idle:
	$(GO) test ./internal/test/bench/idle -skip 'TestCompare|TestSimulatedHour' -count 5 -v -hours 5
	$(GO) test ./internal/test/bench/idle -run TestCompare -count 1 -v -timeout 0 -hours 2 -base $(or $(BASE),0b19f77b)

# Count the writes of an operator to the API server, and check that its cost is linear from 200 to 2,000 fleets (needs what make demo-operator needs).
.PHONY: bench-kube
bench-kube: have-kubernetes
	$(GO) -C contrib/kube test -tags apiserver -run 'Measure|ManyFleets' -count 1 -v -timeout 0 . -measure
