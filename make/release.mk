# Releases

# What make dist builds.
DISTOSES  ?= linux darwin
DISTARCHS ?= amd64 arm64
DISTTAGS  ?= all

# Go would not notice a change of the programs that these tests build themselves, so no result is cached.
.PHONY: compat
compat: ## check that stored data opens and that documented programs work (needs PostgreSQL and etcd)
	$(GO) -C internal/test/compat test -count 1 -timeout 20m ./...

.PHONY: compat-planted
compat-planted: ## check that make compat finds planted breaks
	$(GO) -C internal/test/compat test -count 1 -timeout 30m -tags planted -run Planted ./...

.PHONY: dist
dist: ## build provisiond for Linux and macOS into bin/dist, with its unit and checksums
	rm -rf bin/dist && mkdir -p bin/dist
	for os in $(DISTOSES); do for arch in $(DISTARCHS); do CGO_ENABLED=0 GOOS=$$os GOARCH=$$arch \
		$(GO) -C cmd/provisiond build -tags '$(DISTTAGS)' -trimpath -ldflags='-s -w' -o "$(CURDIR)/bin/dist/provisiond-$$os-$$arch" .; done; done
	cp cmd/provisiond/provisiond.service LICENSE bin/dist
	cd bin/dist && sums=$$(if command -v sha256sum >/dev/null; then sha256sum *; else shasum -a 256 *; fi) && echo "$$sums" >SHA256SUMS

.PHONY: release
release: ## set the versions, commit and tag; pushes nothing (VERSION=v0.1.0)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" tag "$(VERSION)"

.PHONY: pin
pin: ## make the modules require each other at COMMIT (default main)
	@$(GO) -C internal/tools run ./release -root "$(CURDIR)" pin "$(or $(COMMIT),main)"
