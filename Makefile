# Requires Go (see go.mod for the version). The race detector also needs a C compiler.

SHELL         := /bin/bash
.SHELLFLAGS   := -eu -o pipefail -c
.DEFAULT_GOAL := help

# The go command rejects -modfile inside a workspace.
export GOWORK := off

# These are set only on the command line. Assigning them here ignores the environment.
BIN     := bin
VARIANT :=
PKG     :=
RUN     :=
COMMIT  :=
FABRIC  :=

ifneq ($(filter-out rdma time-triggered,$(FABRIC))$(word 2,$(FABRIC)),)
$(error unknown FABRIC "$(FABRIC)": use rdma or time-triggered, or omit it to run the demo on loopback)
endif

OUT = $(abspath $(BIN))

# PATCH copies etcd's server to .build and adds the transport hook. MODFILE links that copy.
# PATCHFLAGS is set only on the command line, to -ignore-pins for an urgent fix of etcd.
PATCHFLAGS :=
PATCH      := go run ./cmd/etcd-dv-patch -q $(PATCHFLAGS)
MODFILE    := -modfile=.build/go.mod

# Tools are pinned in their own modules, which keeps their dependencies out of go.mod.
GOTESTSUM := go tool -modfile=$(CURDIR)/internal/dev/tools/go.mod gotestsum
LINT      := go tool -modfile=$(CURDIR)/internal/dev/tools/lint/go.mod golangci-lint
LINT_PATH := go tool -n -modfile=$(CURDIR)/internal/dev/tools/lint/go.mod golangci-lint
LICENSES  := go tool -modfile=$(CURDIR)/internal/dev/tools/licenses/go.mod go-licenses

.PHONY: help build lab stock etcdctl etcdutl demo demo-machine measure clean
.PHONY: test test-e2e check fmt test-long test-rdma test-kubernetes test-deploy package-test etcd-suites-smoke robustness
.PHONY: install uninstall notices dist dist-images

##@ Build and run

help: ## Print this list
	@awk -F ':.*## ' '/^##@/ {print substr($$0, 5)} /^[a-z0-9-]+:.*## / {printf "  make %-18s %s\n", $$1, $$2}' Makefile

# Without libibverbs-dev, the RDMA test runner provides the headers from Debian's packages.
VERBS_CFLAGS = $(if $(wildcard /usr/include/infiniband/verbs.h),,$$(go run -C integration ./rig/vm/run -cflags))
VERBS_ENV    = CGO_ENABLED=1 CGO_CFLAGS="$(VERBS_CFLAGS)"
BUILD_VERBS  = $(VERBS_ENV) go build $(MODFILE) -tags verbs -o $(BIN)/etcd-dv-verbs ./cmd/etcd-dv

build: ## Build bin/etcd-dv and bin/raftdv (VARIANT=verbs adds RDMA support)
	@echo "The first build compiles etcd, which takes up to 5 minutes on 2 cores."
	$(PATCH)
	go build $(MODFILE) -o $(BIN)/ ./cmd/etcd-dv
	go build -o $(BIN)/ ./cmd/raftdv
ifeq ($(VARIANT),verbs)
	$(BUILD_VERBS)
else ifdef VARIANT
	$(error unknown VARIANT "$(VARIANT)": the only variant is verbs)
endif

ifeq ($(VARIANT),verbs)
BUILD_LAB = $(VERBS_ENV) go build -C integration -tags verbs -o $(OUT)/ ./cmd/raftdv-lab
else
BUILD_LAB = go build -C integration -o $(OUT)/ ./cmd/raftdv-lab
endif

lab: build stock ## Build bin/raftdv-lab and the servers that it runs (VARIANT=verbs adds RDMA support)
	$(BUILD_LAB)
	go build $(MODFILE) -tags byzantine -o $(BIN)/etcd-dv-byzantine ./cmd/etcd-dv

stock: ## Build bin/etcd, the unmodified etcd server with the libraries of its release
	go build -C integration/stock -o $(OUT)/etcd go.etcd.io/etcd/server/v3

etcdctl: ## Build bin/etcdctl, etcd's command-line client
	go build -C integration -o $(OUT)/$@ go.etcd.io/etcd/$@/v3

etcdutl: ## Build bin/etcdutl, etcd's tool for data directories
	go build -C integration -o $(OUT)/$@ go.etcd.io/etcd/$@/v3

DEMO_NEEDS = $(if $(FABRIC),demo-machine build,build stock)

demo: $(DEMO_NEEDS) ## Show a failover and the three promises (FABRIC=rdma or time-triggered; DEMO=--help)
ifeq ($(FABRIC),rdma)
	$(BUILD_VERBS)
endif
	$(BUILD_LAB)
	$(BIN)/raftdv-lab demo $(if $(FABRIC),--fabric=$(FABRIC) )$(DEMO)

# This target reports what the host lacks before etcd is compiled.
demo-machine:
ifeq ($(FABRIC),rdma)
	@echo '#include <errno.h>' | $$(go env CC) -E - >/dev/null 2>&1 || \
		{ echo "RDMA support needs a C compiler: run apt-get install gcc libc6-dev" >&2; exit 1; }
endif
	@echo "The first run downloads a virtual machine, which needs 1 GB of free space but no root."
	@go run -C integration ./rig/vm/run -cflags >/dev/null

measure: ## Rewrite the published tables and plots; needs root, kube-apiserver and 70 idle minutes
	go run -C integration ./release/measure -commit=$(COMMIT) -only=$(ONLY)

clean: ## Remove bin and .build
	rm -rf bin .build

##@ Test (test, test-e2e and test-long accept PKG=./dir RUN=regexp TESTFLAGS=...)

TEST_ARGS = $(if $(RUN),-run '$(value RUN)') $(TESTFLAGS)

test: ## Run the fast tests, which need neither root nor an idle machine
	@$(PATCH)
	@$(GOTESTSUM) --jsonfile .build/test.json --raw-command -- .ci/test short '$(PKG)' $(TEST_ARGS)

test-e2e: ## Run the tests with real processes, some of which need root
	@$(PATCH)
	@$(GOTESTSUM) --jsonfile .build/test-e2e.json --raw-command -- .ci/test e2e '$(PKG)' $(TEST_ARGS)

# Packages that must also compile on the systems in CROSS, for example CROSS='darwin windows'.
PORTABLE := ./barrier/... ./fabric/... ./internal/order/... ./ordered/... ./internal/network/... ./internal/transport/... ./raftdv/... ./cmd/raftdv
# Packages with files that have the build tag patched.
PATCHED  := ./cmd/etcd-dv ./internal/etcd/patch/...

# Packages that export metrics. Their tests tie the code to the reference, which is compared with the release.
METRICS   = $$(git grep -l TestMetricsReferenceIsUpToDate -- '*_test.go' | xargs dirname | sed 's|^|./|')

LIST_DIRS := go list -tags e2e,long,patched -f '{{.Dir}}'

check: export GOGC ?= 400
check: ## Run the linters and check compatibility, generated code and repository rules
	go test -count=1 ./internal/dev/archtest
	go test -count=1 -tags apidiff -run Released ./internal/dev/released ./cmd/raftdv ./cmd/etcd-dv-patch ./raftdv/etcdhook
	go test -count=1 -run TestMetricsReferenceIsUpToDate $(METRICS)
	go test -C integration -count=1 -run Released ./cmd/raftdv-lab
	go mod tidy -diff
	@# Both runs in the root module have the same tags, so that the linter analyzes its dependencies once.
	$(LINT) run --build-tags patched $$($(LIST_DIRS) ./... | grep -vxF "$$($(LIST_DIRS) $(PATCHED))")
	cd integration && go mod tidy -diff && $(LINT) run
	go mod tidy -C integration/stock -diff
	cd internal/dev/tools && go mod tidy -diff && $(LINT) run && go test ./...
	$(PATCH)
	@# The linter does not support -modfile, so a workspace links the patched server.
	{ sed -n '/^go /p; s|=> ./.build/|=> ./|p' .build/go.mod; echo 'use ..'; } >.build/lint.work
	lint=$$($(LINT_PATH)) && GOWORK=$(CURDIR)/.build/lint.work $$lint run --build-tags patched $(PATCHED)
	go vet -tags byzantine ./raftdv/etcdhook/hooks ./internal/transport/auditor
	for os in $(CROSS); do GOOS=$$os go vet $(PORTABLE); done
	go generate ./...
	git diff --exit-code -- '*.pb.go' internal/etcd/patch/etcd.diff

fmt: ## Break the lines over 140 columns in tests and in the laboratory
	$(LINT) fmt --enable golines $$(git ls-files -co --exclude-standard '*_test.go' 'integration/*.go' ':!*/testdata/*')

test-long: ## Run the slow tests, many of which need root
	@$(PATCH)
	@.ci/test long '$(PKG)' $(TEST_ARGS)

test-rdma: ## Run the RDMA tests in a virtual machine; needs Debian 12
	@.ci/test-rdma $(TEST_ARGS)

test-kubernetes: ## Test failover and latency under real API servers; needs root and Kubernetes
	@mkdir -p .build
	@.ci/test long ./integration/e2e/kubernetes -outputdir $(CURDIR)/.build $(TEST_ARGS)
	@.ci/test long ./integration/bench/clusterbench -run Kubernetes

test-deploy: ## Test the deployments under systemd, Docker and kubelets; needs root and Kubernetes
	@.ci/test long './integration/rig/hosts ./integration/e2e/deploy' -parallel 2 $(TEST_ARGS)

package-test: ## Test the release archives, their images and go install; needs root
	@.ci/test long './integration/release/packaging ./integration/release/goinstall' $(TEST_ARGS)

RUNS ?= 40

etcd-suites-smoke: ## Run the etcd tests that exercise the peer transport
	go run -C integration ./e2e/suites --preset smoke $(SUITES)

robustness: ## Run etcd's robustness tests against etcd-dv (RUNS=40)
	go run -C integration ./e2e/suites --suite robustness --binary dv --runs $(RUNS) $(SUITES)

##@ Install and release

PREFIX  ?= /usr/local
BINDIR  ?= $(PREFIX)/bin
UNITDIR ?= $(PREFIX)/lib/systemd/system
DOCDIR  ?= $(PREFIX)/share/doc/raftdv

ALERTS   := integration/grafana/dashboards/alerts.yaml
UNITS    := integration/deploy/systemd
SERVICES := etcd-dv.service raftdv-backup.service raftdv-backup.timer
DROPINS  := etcd-dv.service.d/rdma.conf

# install-unit installs the systemd file $1 in the directory $2, with its commands in BINDIR.
install-unit = sed 's|/usr/local/bin/|$(BINDIR)/|' $(UNITS)/$1 | install -D -m 644 /dev/stdin "$(DESTDIR)$2/$1"

install: ## Install what make build produced (PREFIX=/usr/local DESTDIR=...)
	@[ -x $(BIN)/etcd-dv -a -x $(BIN)/raftdv ] || { echo "nothing to install: run make build first" >&2; exit 1; }
	install -D -m 755 -t "$(DESTDIR)$(BINDIR)" $(BIN)/etcd-dv $(BIN)/raftdv $(wildcard $(BIN)/etcd-dv-verbs)
	install -D -m 644 -t "$(DESTDIR)$(DOCDIR)" LICENSE $(UNITS)/etcd-dv.default $(ALERTS)
	[ ! -d $(BIN)/THIRD-PARTY ] || cp -R $(BIN)/THIRD-PARTY "$(DESTDIR)$(DOCDIR)/"
	for file in $(SERVICES); do $(call install-unit,$$file,$(UNITDIR)); done
	for file in $(DROPINS); do $(call install-unit,$$file,$(DOCDIR)); done

uninstall: ## Remove the installed files, but not settings or data
	rm -f "$(DESTDIR)$(BINDIR)"/{etcd-dv,etcd-dv-verbs,raftdv} $(SERVICES:%="$(DESTDIR)$(UNITDIR)/%")
	rm -rf "$(DESTDIR)$(DOCDIR)"/{LICENSE,THIRD-PARTY,alerts.yaml,etcd-dv.default,etcd-dv.service.d}
	[ ! -d "$(DESTDIR)$(DOCDIR)" ] || rmdir --ignore-fail-on-non-empty "$(DESTDIR)$(DOCDIR)"

# The commands whose licenses make notices collects. The integration module can resolve all of them.
NOTICES := github.com/raftdv/dv/cmd/etcd-dv github.com/raftdv/dv/cmd/raftdv ./cmd/raftdv-lab
NOTICES += go.etcd.io/etcd/server/v3 go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3

notices: ## Collect the licenses of the linked modules in bin/THIRD-PARTY
	rm -rf $(BIN)/THIRD-PARTY
	cd integration && GOROOT=$$(go env GOROOT) $(LICENSES) save $(NOTICES) --ignore github.com/raftdv/dv --save_path $(OUT)/THIRD-PARTY
	install -m 644 NOTICE $(BIN)/THIRD-PARTY/
	install -D -m 644 -t $(BIN)/THIRD-PARTY/go "$$(go env GOROOT)"/{LICENSE,PATENTS}
	chmod -R u+w,go+rX $(BIN)/THIRD-PARTY

ARCHS     = $(shell go env GOHOSTARCH)
RELEASE   = .build/dist/raftdv-$(shell git describe --tags --match 'v*' --always --dirty)-linux
CHECKSUMS = cd .build/dist && sha256sum *gz >SHA256SUMS

dist: notices ## Build the release archive in .build/dist (ARCHS='amd64 arm64'); needs libibverbs-dev
	$(PATCH)
	rm -rf .build/dist
	for arch in $(ARCHS); do .ci/dist $$arch $(RELEASE)-$$arch $(BIN)/THIRD-PARTY; done
	$(CHECKSUMS)

dist-images: dist ## Also build a container image from each archive; needs buildah
	for arch in $(ARCHS); do .ci/dist-image $$arch $(RELEASE)-$$arch; done
	$(CHECKSUMS)
