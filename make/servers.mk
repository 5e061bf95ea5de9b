# Tests with real servers

# What ONLY can choose. Each is a target NAME-test.
SUITES := providers guest agents queues cluster crash replicas pgstore fleet ssh kube kubernetes
# The parts whose real servers make e2e leaves out. .ci/run gets them from internal/tools/unchanged.
SKIP :=
# $(call unless-skipped,PARTS,TEXT) is TEXT, or nothing if SKIP names all of those parts.
unless-skipped = $(if $(filter-out $(SKIP),$(1)),$(2))

.PHONY: e2e
e2e: ## test with real servers and processes (needs root): all suites, or some of
	@$(MAKE) --no-print-directory $(addsuffix -test,$(or $(call chosen,$(SUITES)),$(SUITES)))

# Test the providers against real servers (needs root, OpenSSH, moto and contrib/{libvirt,command}/testdata/packages).
.PHONY: providers-test
providers-test:
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	@printf '%s\n' $(filter-out $(addprefix contrib/,$(SKIP)),$(PROVIDERS)) | xargs -P 2 -I{} $(GO) -C {} test -tags nova,moto \
		-parallel 8 -timeout $(if $(SHORT),30m,2h) $(SHORT) ./...
	$(call unless-skipped,command,cd internal/test/e2e/clouds && $(GO) test -tags hcloud -parallel 8 $(SHORT) ./hetzner/hcloud)
	cd cmd/provisiond && $(GO) test -tags all -run 'Large|GCE|OpenStack' ./internal/config # their SDKs are compiled by now

# Test on Debian with cloud-init, systemd and OpenSSH (needs root, git history and internal/test/e2e/guest/packages).
# With phonehome in SKIP, only the jobs of provisiond run on guests.
.PHONY: guest-test
guest-test:
	$(call unless-skipped,phonehome provisiond,cd internal/test/e2e/guest && tree=$$(./debian.sh) && \
		GUEST_TREE=$$tree $(GO) test -parallel 32 -timeout 20m $(or $(call unless-skipped,phonehome,./...),./laptop))

# Take jobs through the sleep and the networks of a laptop, in real time (needs what guest-test needs).
.PHONY: laptop-test
laptop-test:
	cd internal/test/e2e/guest && tree=$$(./debian.sh) && GUEST_TREE=$$tree $(GO) test -count 1 -parallel 32 -timeout 30m ./laptop ./lifetime -verify

# Run a task on an image with a busy apt, a guard on sshd and new coreutils (needs what guest-test needs, dpkg-dev and micromamba).
.PHONY: untidy-test
untidy-test:
	cd internal/test/e2e/guest && GUEST_TREE=$$(./debian.sh) && export GUEST_TREE && mirror=$$(./mirror.sh keyboard-configuration) && \
		GUEST_TREE=$$(./untidy.sh) && UNTIDY_MIRROR=$$mirror $(GO) test -count 1 -parallel 32 -timeout 30m ./laptop -run Untidy

# Test each kind of shutdown on Debian 12 and 13 (needs what guest-test needs).
.PHONY: shutdown-test
shutdown-test:
	cd internal/test/e2e/guest && for suite in bookworm trixie; do \
		tree=$$(./debian.sh $$suite) && GUEST_TREE=$$tree $(GO) test -count 1 -timeout 20m ./withoutssh -run Shutdown -verify || exit; done

# Autoscale real Slurm and Gitea servers, also with provisiond (needs root, gitea, moto, postgresql and internal/test/e2e/jobsystems/testdata/packages; the full form also npm).
# The full form also holds the test server of contrib/github to GitHub's description of its API.
# Go would not notice a change of provisiond, which the tests build themselves, so no result is cached.
# With agents in SKIP, only the tests of provisiond run.
.PHONY: agents-test
agents-test: $(if $(SHORT),,bin/api.github.com.json)
	@for program in slurmctld slurmd sbatch munged ip curl git openssl; do PATH=$$PATH:/usr/sbin command -v $$program >/dev/null || { \
		echo "$$program is missing: install Debian's packages" $$(cat internal/test/e2e/jobsystems/testdata/packages) "(their services need not run)"; exit 1; }; done
	@command -v gitea >/dev/null || { echo "gitea is missing: run micromamba create -p DIR -c conda-forge gitea=1.25.5, and add DIR/bin to the PATH"; exit 1; }
	@command -v moto_server >/dev/null || { echo "moto_server is missing: run micromamba create -p DIR -c conda-forge moto=5.1.22, and add DIR/bin to the PATH"; exit 1; }
	$(call unless-skipped,agents provisiond,cd internal/test/e2e/jobsystems && \
		$(GO) test -count 1 -parallel 12 -timeout 20m $(SHORT) $(or $(call unless-skipped,agents,-skip ^TestQueue),-run ^TestProvisiond) .)
	$(if $(SHORT),,cd contrib/github && GITHUB_OPENAPI=$(CURDIR)/bin/api.github.com.json $(GO) test .)

bin/api.github.com.json:
	@command -v npm >/dev/null || { echo "npm is missing: install Debian's package npm"; exit 1; }
	mkdir -p bin && cd bin && archive=$$(npm pack --silent --no-update-notifier @octokit/openapi@23.0.2) && \
		tar -xzf "$$archive" --strip-components 2 package/generated/api.github.com.json && rm "$$archive"

# Run the examples for RQ, Celery and Prometheus under provisiond (needs root and internal/test/e2e/jobsystems/testdata/queues/packages;
# the full form also packages-full). No result is cached, for the same reason as in agents-test.
.PHONY: queues-test
queues-test:
	$(call unless-skipped,agents,cd internal/test/e2e/jobsystems && $(GO) test -count 1 -parallel 12 -timeout 20m $(SHORT) -run ^TestQueue .)

# Run etcd, NATS, PostgreSQL, Galera, MPICH, PyTorch, Prometheus, RQ, Dask and Kubernetes under provisiond (needs root and what ".ci/install DIR full" installs;
# the short form only internal/test/e2e/cluster/testdata/packages-short). No result is cached, for the same reason as in agents-test.
.PHONY: cluster-test
cluster-test:
	$(call unless-skipped,cluster provisiond,cd internal/test/e2e/cluster && $(GO) test -tags proof -count 1 -v -timeout 60m $(SHORT) . -verify)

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
	$(call unless-skipped,outage,cd internal/test/e2e/outage && $(GO) test -parallel 4 .)

# Take examples/dbaas through failovers, switchovers and restores (needs etcd, postgresql and haproxy). make examples has the short form.
.PHONY: dbaas-test
dbaas-test:
	@for program in etcd pg_ctlcluster /usr/sbin/haproxy; do command -v $$program >/dev/null || { echo "$$program is missing: run .ci/install"; exit 1; }; done
	cd examples/dbaas && $(GO) test -count 1 -timeout 30m -run 'TestShards|Etcd(ComesBack|OutlastsARestore|SwitchesOver)|TestALargeFleet|KilledAtAnyCommit' . -verify

# Test the status page in a browser (needs chromium).
.PHONY: fleet-test
fleet-test:
	@command -v chromium >/dev/null || { echo "chromium is missing: install Debian's package chromium"; exit 1; }
	$(call unless-skipped,page,cd internal/test/e2e/page && $(GO) test -tags chromium $(SHORT) ./...)

.PHONY: screenshot
screenshot: ## write docs/status.png (needs chromium)
	cd internal/test/e2e/page && SCREENSHOTS=$(CURDIR)/docs $(GO) test -tags chromium -count 1 -run '^TestPageShowsARollout$$' .

# Test examples/sshfleet (needs OpenSSH's server).
.PHONY: ssh-test
ssh-test:
	@test -x /usr/sbin/sshd || { echo "sshd is missing: install Debian's package openssh-server"; exit 1; }
	$(call unless-skipped,sshfleet,cd examples/sshfleet && $(GO) test -timeout 20m $(SHORT) ./...)

# Test contrib/kube and examples/operator, also with a real API server (needs what make demo-operator needs). The full form
# kills or suspends the leader 100 times. Go would not notice a change of the operator that the demo builds, so no result is cached.
.PHONY: kube-test
kube-test: have-kubernetes
	@printf '%s\n' $(call unless-skipped,operator,examples/operator) $(call unless-skipped,kube,contrib/kube) | \
		xargs -P 2 -I{} $(GO) -C {} test -tags apiserver -count 1 -parallel 4 -timeout 60m $(SHORT) ./...

# Create, resize, upgrade and delete the clusters of examples/kubernetes (needs root, and what make demo-kubernetes needs).
# Go would not notice a change of the servers, so no result is cached.
.PHONY: kubernetes-test
kubernetes-test: $(call unless-skipped,kubernetes,have-control-planes)
	$(call unless-skipped,kubernetes,cd examples/kubernetes && $(GO) test -tags apiserver -count 1 -parallel 4 -timeout 60m $(SHORT) .)
