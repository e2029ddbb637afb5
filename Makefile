# Everything is built by the go command; make only knows what belongs together.
# Needs Go (version: see go.mod) and, for the race detector, a C compiler.

SHELL         := /bin/bash
.SHELLFLAGS   := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS     += --no-print-directory

# A workspace around this module would refuse -modfile.
export GOWORK := off

GO    ?= go
BUILD := .build
# Where the programs are built, and where make install finds them.
BIN   := bin
# Checks manifests, with dependencies that the product must not have.
NESTED := integration/packaging/manifests
# The module file that links the server with the transport hook.
MOD   := -modfile=$(BUILD)/go.mod

# A whole run takes twelve minutes on two cores. Most packages wait more than they compute: one more than there are cores run at a time.
PARALLEL ?= $(shell expr $$(getconf _NPROCESSORS_ONLN) + 1)
TIMEOUT  ?= 20m
FUZZTIME ?= 20s
RUNS     ?= 40
# Those that take longest begin first, so that no processor is idle in the end.
SLOWEST  := raftdv fabric/udp
# Tested without the race detector: it makes the build of all of etcd take minutes more, for a package that only parses flags, and
# explorations, simulations and rules ten times as long, which run in one goroutine. What uses them is tested with it: raftdv, ordered's groups.
NORACE   := cmd/etcd-dv cmd/raftdv barrier fabric/sim internal/patch internal/archtest ordered internal/audit internal/election
# The same two lists for the integration module.
LAB_SLOWEST := failover cmd/raftdv-lab
LAB_NORACE  := cmd/raftdv-lab etcddv grafana jepsen simulate storm

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-17s  %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: patch
patch: ## make the etcd server with the transport hook (.build)
	@$(GO) run ./internal/patch -q

.PHONY: patch-diff
patch-diff: ## print every hook in etcd's server, and the diff that they make
	@$(GO) run ./internal/patch -diff

LAB ?= raftdv-lab

.PHONY: build
build: ## build bin/etcd-dv, bin/raftdv and bin/raftdv-lab (LAB= omits the last)
	@echo "building into $(BIN)/ (the first time all of etcd is compiled: up to 5 minutes on 2 cores)"
	@$(MAKE) patch
	@all=$$($(GO) list -deps $(MOD) ./cmd/etcd-dv | wc -l); \
	$(GO) build -v $(MOD) -o $(BIN)/ ./cmd/etcd-dv 2>&1 | awk -v all="$$all" \
		'/^[a-zA-Z0-9._\/-]+$$/ { if (++n % 50 == 0) { print "  " n " packages compiled, of at most " all; fflush() } next } { print }'
	@$(GO) build -o $(BIN)/ ./cmd/raftdv
	@$(if $(LAB),$(GO) build -C integration -o $(abspath $(BIN))/ ./cmd/$(LAB))

# Runs one program in a virtual machine that has RDMA devices, and knows where the headers of libibverbs are.
VM := $(BUILD)/vm/run

.PHONY: build-verbs
build-verbs: patch ## build bin/etcd-dv-verbs, which can use RDMA: docs/rdma.md; needs gcc, and libibverbs-dev or Debian's packages
	@flags=; [ -e /usr/include/infiniband/verbs.h ] || { $(GO) build -C integration -o $(abspath $(VM)) ./vm/run; flags="$$($(VM) -cflags)"; }; \
	CGO_ENABLED=1 CGO_CFLAGS="$$flags" $(GO) build $(MOD) -tags verbs -o $(BIN)/etcd-dv-verbs ./cmd/etcd-dv

.PHONY: stock
stock: ## build bin/etcd, stock etcd at the version of the server
	@$(GO) build -o $(BIN)/etcd go.etcd.io/etcd/server/v3

.PHONY: byzantine
byzantine: patch ## build bin/etcd-dv-byzantine, which has a liar inside, for raftdv-lab attack; never install it
	@$(GO) build $(MOD) -tags byzantine -o $(BIN)/etcd-dv-byzantine ./cmd/etcd-dv

ATTACKS ?= --members=3
ATTACKS_PAGE ?= $(BUILD)/claims.md

.PHONY: attacks
attacks: build stock byzantine ## leaders that lie, simulated and real, beside stock etcd; 3 minutes (ATTACKS='two-logs --members=5,7'; ATTACKS_PAGE=docs/claims.md renews its table)
	@$(BIN)/raftdv-lab attack $(ATTACKS) | tee $(BUILD)/attacks.md
	@page=$$(sed -e '/^<!-- attacks/r $(BUILD)/attacks.md' -e '/^| attack |/,/^$$/{/^|/d}' docs/claims.md); echo "$$page" >$(ATTACKS_PAGE)

JEPSEN ?= --members=3,5
JEPSEN_PAGE ?= $(BUILD)/jepsen.md

.PHONY: jepsen
jepsen: build stock ## all workloads and nemeses, 15 minutes for each size and transport; resumable (JEPSEN=--members=3; JEPSEN_PAGE=docs/jepsen.md renews its table)
	@$(BIN)/raftdv-lab jepsen --transport=dv,stock --nemesis=all --time-limit=300 --test-count=3 --seed=1 --resume --store=$(RESULTS)/store --table=$(BUILD)/jepsen-table.md $(JEPSEN)
	@page=$$(sed -e '/^<!-- jepsen/r $(BUILD)/jepsen-table.md' -e '/^| longest time/,/^$$/{/^|/d}' docs/jepsen.md); echo "$$page" >$(JEPSEN_PAGE)

.PHONY: jepsen-assert
jepsen-assert: build stock ## fail if etcd-dv is less available than stock etcd: all nemeses, ten minutes for each; resumable (JEPSEN_ASSERT=--parallel)
	@$(BIN)/raftdv-lab jepsen --assert --nemesis=all --time-limit=600 --seed=1 --resume --store=$(RESULTS)/store $(JEPSEN_ASSERT)

.PHONY: jepsen-once
jepsen-once: patch ## check that Jepsen catches a build that applies retried writes twice; 2 minutes
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) -run TestRetriesWithoutTermBindingAreCaught ./jepsen

.PHONY: demo
demo: build stock ## start a cluster, kill its leader, check that nothing is lost; stock etcd beside it (DEMO=--tls …)
	@$(BIN)/raftdv-lab demo $(DEMO)

.PHONY: demo-links
demo-links: build stock ## cut links between members, each in a network namespace; stock etcd beside it; needs root (DEMO=--load=20s …)
	@$(BIN)/raftdv-lab demo --links $(DEMO)

.PHONY: etcdctl
etcdctl: ## build bin/etcdctl, etcd's own client, unchanged
	@$(call tool,etcdctl)

.PHONY: etcdutl
etcdutl: ## build bin/etcdutl, etcd's own tool for data folders, unchanged
	@$(call tool,etcdutl)

# One of etcd's own tools at the version of the server, with a module file of its own.
tool = v=$$($(GO) list -m -f '{{.Version}}' go.etcd.io/etcd/server/v3); m=go.etcd.io/etcd/$(1)/v3; \
	$(GO) run ./internal/patch -q -out $(BUILD)/$(1).mod -require "$$m@$$v" && $(GO) build -modfile=$(BUILD)/$(1).mod -o $(BIN)/$(1) "$$m"

# Where make install puts things; DESTDIR stands in front of all of it.
PREFIX  ?= /usr/local
BINDIR  ?= $(PREFIX)/bin
UNITDIR ?= $(PREFIX)/lib/systemd/system
DOCDIR  ?= $(PREFIX)/share/doc/raftdv
UNITS   := docs/examples/systemd
DROPINS := etcd.service.d/etcd-dv.conf etcd-dv.service.d/rdma.conf

# The licenses of what is linked into these go with them.
NOTICES := $(BUILD)/go.mod=./cmd/etcd-dv go.mod=./cmd/raftdv

.PHONY: notices
notices: patch ## write bin/THIRD-PARTY: the licenses of what is linked in, for a package
	@$(GO) run ./internal/notices -o "$(BIN)/THIRD-PARTY" $(NOTICES)

.PHONY: install
install: ## install what make build made (PREFIX=/usr/local BINDIR=… DESTDIR=…)
	@for p in etcd-dv raftdv; do [ -x "$(BIN)/$$p" ] || { echo "install: $(BIN)/$$p is not there: run make build first" >&2; exit 1; }; done
	install -d "$(DESTDIR)$(BINDIR)" "$(DESTDIR)$(UNITDIR)" "$(DESTDIR)$(DOCDIR)"
	install -m 755 "$(BIN)/etcd-dv" "$(BIN)/raftdv" "$(DESTDIR)$(BINDIR)/"
	@[ ! -e "$(BIN)/etcd-dv-verbs" ] || install -m 755 "$(BIN)/etcd-dv-verbs" "$(DESTDIR)$(BINDIR)/"
	install -m 644 LICENSE $(UNITS)/etcd-dv.default "$(DESTDIR)$(DOCDIR)/"
	@[ ! -e "$(BIN)/THIRD-PARTY" ] || install -m 644 "$(BIN)/THIRD-PARTY" "$(DESTDIR)$(DOCDIR)/"
	sed 's|/usr/local/bin/|$(BINDIR)/|' $(UNITS)/etcd-dv.service | install -m 644 /dev/stdin "$(DESTDIR)$(UNITDIR)/etcd-dv.service"
	@for f in $(DROPINS); do sed 's|/usr/local/bin/|$(BINDIR)/|' $(UNITS)/$$f | install -D -m 644 /dev/stdin "$(DESTDIR)$(DOCDIR)/$$f"; done

.PHONY: uninstall
uninstall: ## remove what make install put there, with the same variables; settings and data stay
	rm -f $(foreach f,etcd-dv etcd-dv-verbs raftdv,"$(DESTDIR)$(BINDIR)/$f") "$(DESTDIR)$(UNITDIR)/etcd-dv.service"
	rm -f $(foreach f,LICENSE THIRD-PARTY etcd-dv.default $(DROPINS),"$(DESTDIR)$(DOCDIR)/$f")
	@for d in $(foreach d,$(dir $(DROPINS)),"$(DESTDIR)$(DOCDIR)/$d") "$(DESTDIR)$(DOCDIR)"; do [ ! -d "$$d" ] || rmdir --ignore-fail-on-non-empty "$$d"; done

DOCKER           ?= docker
IMAGE_REPOSITORY ?= localhost/raftdv
# kubeadm always calls the image etcd, and parses its tag as the version of etcd.
IMAGE = $(IMAGE_REPOSITORY)/etcd:$(shell sed -n 's|^\tgo.etcd.io/etcd/server/v3 v||p' go.mod)-dv

.PHONY: image
image: ## build the container image, named as kubeadm expects (IMAGE_REPOSITORY=localhost/raftdv DOCKER=podman)
	$(DOCKER) build -t $(IMAGE) .

.PHONY: package-test
package-test: ## build the image and run clusters in it, and all other tests of what people install
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) ./packaging ./goinstall

# Prints a line for each package of what go test -json says, then what failed, and what was skipped and why. It has a module file of its own.
GOTESTSUM := $(GO) tool -modfile=internal/tools/go.mod gotestsum

.PHONY: test
test: patch ## run the tests, with the race detector; skips are listed in the end (TESTFLAGS='-run TestX')
	@echo "testing (the first time everything is compiled: up to 10 minutes on 2 cores)"
	@race=-race; \
	if [ "$$($(GO) env CGO_ENABLED)" != 1 ] || ! command -v "$$($(GO) env CC)" >/dev/null; then \
		race=; echo "WARNING: no C compiler: testing WITHOUT the race detector (install gcc)"; \
	fi; \
	export race test='$(GO) test -json $(MOD) -p $(PARALLEL) -timeout $(TIMEOUT) $(TESTFLAGS)' \
		lab='$(GO) test -C integration -json -p $(PARALLEL) -timeout $(TIMEOUT) $(TESTFLAGS)'; \
	$(GOTESTSUM) --jsonfile $(BUILD)/test.json --raw-command -- $(SHELL) -c '\
		norace="$$($(GO) list $(MOD) $(NORACE:%=./%))"; \
		$$test $$race $$($(GO) list $(MOD) -f "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}" $(SLOWEST:%=./%) ./... | grep -vxF "$$norace"); a=$$?; \
		$$test $$norace || a=1; \
		norace="$$($(GO) list -C integration $(LAB_NORACE:%=./%))"; \
		$$lab $$race $$($(GO) list -C integration -f "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}" $(LAB_SLOWEST:%=./%) ./... | grep -vxF "$$norace") || a=1; \
		$$lab $$norace || a=1; \
		$$test $$race -run ^TestGroup ./ordered || a=1; \
		$$test -run ^TestNoRace $$($(GO) list $(MOD) ./fabric/...) && exit $$a'

.PHONY: faults
faults: patch ## the tests of the failover bench that take long: real clusters with each kind of fault
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) ./failover

.PHONY: monitoring
monitoring: patch ## dashboards and alerts against a real Prometheus that scrapes real clusters with faults; 4 minutes; needs prometheus, some of it root
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) ./grafana

.PHONY: test-lines
test-lines: ## repeat the result lines of the last make test, as go test -v prints them
	@$(GOTESTSUM) --format standard-verbose --hide-summary=all --raw-command -- cat $(BUILD)/test.json | grep -E '^ *(--- |(ok|FAIL|\?)\s)'

# What takes longer than a change should wait for. A part is what stands behind make, with commas for spaces.
LONG ?= explore,STATES=1500000,WORLDS=2000 \
	storms,STORMS=60,FIRST=1 storms,STORMS=60,FIRST=61 storms,STORMS=60,FIRST=121 \
	commands browser-test faults monitoring elections sim invariants fuzz package-test test-rdma test-scheduled test-kubernetes rolling-swap far returns attacks jepsen jepsen-assert robustness pinned,RUNS=100 etcd-suites-smoke etcd-suites

# All that the outcome of a part depends on: files but for what was built, and variables that were given.
inputs = { find . -path ./.git -prune -o -path ./$(BUILD) -prune -o -path ./bin -prune -o -type f -print0 | sort -z | xargs -0 sha256sum; \
	echo '$(MAKEOVERRIDES)' | sed -E 's/\bLONG=(\\.|[^ ])*//'; }

# Where parts keep what they have, to go on with it.
RESULTS ?= $(BUILD)

.PHONY: test-long
test-long: ## explorations, simulations, soaks, etcd's suites: hours; a line for each part, those that passed are not run again (LONG='explore sim,SEEDS=50')
	@dir=$(BUILD)/long/$$($(inputs) | sha256sum | cut -c1-12); mkdir -p $$dir; failed=0; \
	for part in $(LONG); do \
		log=$$dir/$$part.log; begin=$$SECONDS; \
		if [ -e $$dir/$$part.ok ]; then echo "ok    $$part  passed before"; continue; fi; \
		if make $${part//,/ } RESULTS=$$dir >$$log 2>&1 </dev/null; then \
			touch $$dir/$$part.ok; echo "ok    $$part  $$((SECONDS - begin)) s"; grep 'SKIPPED: ' $$log || true; \
		else failed=1; echo "FAIL  $$part  $$((SECONDS - begin)) s: $$log"; tail -n 30 $$log; fi; \
	done; exit $$failed

.PHONY: commands
commands: ## run the commands that the documentation shows and make test does not, each on its smallest size; some need root
	@$(GO) test -C integration -v -count=1 -timeout $(TIMEOUT) ./commands -long

# Packages with tests whose names begin with TestBrowser.
PAGES := browser dashboard demo jepsen

.PHONY: browser-test
browser-test: patch ## click through the pages in Chromium, on real clusters; leaves screenshots in .build/screenshots; links are cut only as root
	@RAFTDV_SCREENSHOTS="$(abspath $(BUILD)/screenshots)" $(GO) test -C integration -tags long -v -count=1 -p 1 -timeout $(TIMEOUT) -run '^TestBrowser' $(PAGES:%=./%)

# Packages whose tests need RDMA devices. Their files for these have the build tag verbs, and may use cgo.
VERBS     := fabric/verbs/internal/ibv fabric/verbs
LAB_VERBS := vm/devices rdma

.PHONY: test-rdma
test-rdma: patch ## tests that need RDMA devices, in a virtual machine that has them; needs Debian's packages, no root (TESTFLAGS='-run TestX')
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) ./vm
	@$(GO) build -C integration -o $(abspath $(VM)) ./vm/run; \
	status=0; flags="$$($(VM) -cflags)" || status=$$?; \
	if [ $$status = 126 ]; then echo "SKIPPED: missing here: a virtual machine with RDMA devices (the reason stands above): $(VERBS) $(LAB_VERBS)"; exit; fi; \
	[ $$status = 0 ]; export CGO_ENABLED=1 CGO_CFLAGS="$$flags"; \
	$(GO) build $(MOD) -tags verbs -o $(BIN)/etcd-dv-verbs ./cmd/etcd-dv; \
	run() { $(GO) test -C "$$1" -tags verbs -exec "$(CURDIR)/$(VM) -limit 1h -hosts 5 -memory 3000 -env RAFTDV_HAS=all -file $(CURDIR)/$(BIN)/etcd-dv-verbs" -p 1 -v -count=1 -timeout $(TIMEOUT) "$${@:2}"; }; \
	run . $(TESTFLAGS) $(VERBS:%=./%); run integration $(TESTFLAGS) $(LAB_VERBS:%=./%); run . -race -run ^TestDeviceShort ./fabric/verbs

FAULTS          ?= 5
TOPOLOGIES      ?= stacked,external
SYSTEMS         ?= stock,etcd-dv
KUBERNETES_PAGE ?= $(BUILD)/kubernetes.md

.PHONY: test-kubernetes
test-kubernetes: patch etcdctl ## leader faults and restarts under real API servers, next to stock etcd; needs root, Kubernetes and haproxy: docs/kubernetes.md (FAULTS=5 TOPOLOGIES=stacked SYSTEMS=etcd-dv)
	@PATH="$(abspath $(BIN)):$$PATH" $(GO) test -C integration -tags long -v -count=1 -timeout 1h -outputdir "$(abspath $(BUILD))" ./kubernetes $(TESTFLAGS) \
		-faults $(FAULTS) -topologies $(TOPOLOGIES) -systems $(SYSTEMS) | tee $(BUILD)/kubernetes.log
	@sed -n '/^| /p' $(BUILD)/kubernetes.log >$(BUILD)/kubernetes-table.md; [ -s $(BUILD)/kubernetes-table.md ] || exit 0; \
	page=$$(sed -e '/^<!-- kubernetes/r $(BUILD)/kubernetes-table.md' -e '/^| topology |/,/^$$/{/^|/d}' docs/kubernetes.md); echo "$$page" >$(KUBERNETES_PAGE)

.PHONY: test-scheduled
test-scheduled: ## datagrams in taprio's windows, in a virtual machine, and what promises ahead gain; needs Debian's packages, the second root
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) $(TESTFLAGS) ./scheduled

STATICCHECK := $(GO) tool -modfile=$(CURDIR)/internal/tools/go.mod staticcheck

.PHONY: check
check: patch ## formatting, vet, go fix, staticcheck, generated code, the rules of internal/archtest
	@echo "rules"; $(GO) test -count=1 ./internal/archtest
	@echo "go vet"; $(GO) vet -tags long $(MOD) ./...; $(GO) vet -C integration -tags long ./...; $(GO) vet -tags byzantine $(MOD) ./raftdv/etcdhook ./raftdv/internal/auditor; $(GO) vet -tags unbound $(MOD) ./raftdv/etcdhook; $(GO) vet -C $(NESTED) .
	@echo "go fix"; diff=$$($(GO) fix -tags long -diff $(MOD) ./... || true; $(GO) fix -C integration -tags long -diff ./...) || true; \
	if [ -n "$$diff" ]; then echo "$$diff"; echo "run go fix ./..."; exit 1; fi
	@echo "staticcheck"; for m in . integration; do (cd $$m && $(STATICCHECK) -tags long -checks inherit,-ST1005 ./...); done # errors of a Config start with the name of its field
	@cd $(NESTED) && $(STATICCHECK) .
	@echo "go mod tidy"; for m in . integration internal/tools; do $(GO) mod tidy -C $$m -diff; done
	@echo "generated code"; before=$$($(generated)); $(GO) generate $(MOD) ./...; \
	if [ "$$before" != "$$($(generated))" ]; then echo "generated code is not up to date: commit what go generate changed"; exit 1; fi

# Names and checksums of all generated files.
generated = { grep -rlE --include='*.go' --include='*.o' --exclude-dir=$(BUILD) '^// Code generated .* DO NOT EDIT' . || true; } | sort | xargs -r sha256sum

.PHONY: fuzz
fuzz: patch ## run every fuzz test for FUZZTIME (20s)
	@grep -rnoE --include='*_test.go' --exclude-dir=$(BUILD) '^func Fuzz[A-Za-z0-9_]*' . | sed -E 's|/[^/]*:[0-9]+:func | |' | sort | \
	while read -r dir name; do \
		echo "$$dir $$name"; $(GO) test -C "$$dir" -run '^$$' -fuzz "^$$name\$$" -fuzztime $(FUZZTIME) . </dev/null; \
	done

.PHONY: bench
bench: build ## the transport against rafthttp, side by side (BENCH='--members 3 --json')
	@$(BIN)/raftdv-lab bench transport $(BENCH)

.PHONY: bench-raft
bench-raft: build ## raft groups on the transport and on rafthttp, side by side (BENCH='--in-flight 1,64')
	@$(BIN)/raftdv-lab bench raft $(BENCH)

.PHONY: bench-etcd
bench-etcd: build ## etcd-dv against stock etcd, side by side (BENCH='--members 3 --clients 32')
	@$(BIN)/raftdv-lab bench etcd $(BENCH)

.PHONY: bench-latency
bench-latency: build stock ## puts and gets through followers, on members that are apart, beside stock etcd; resumable; needs root; 20 minutes (BENCH='--members=3')
	@$(BIN)/raftdv-lab bench latency --dv-flags=--dv-early-commit=on --assert --results=$(BUILD)/latency-$$(sha256sum $(BIN)/etcd-dv | cut -c1-12).jsonl $(BENCH)

.PHONY: bench-failover
bench-failover: build ## from a leader's fault to the first write, beside stock etcd (BENCH='--fault kill,stop --trials 10')
	@$(BIN)/raftdv-lab bench failover $(BENCH)

.PHONY: bad-links
bad-links: build stock ## etcd-dv beside stock etcd on links that are slow, narrow, lossy or stall; resumable; needs root; an hour (LINKS=rate-10,loss-1 BENCH='--pairs=1')
	@$(BIN)/raftdv-lab bench links --assert --links=$(LINKS) --results=$(BUILD)/bad-links-$$(sha256sum $(BIN)/etcd-dv | cut -c1-12).jsonl $(BENCH)

SPEC ?= docs/examples/three-rounds.yaml

.PHONY: storm
storm: build ## an experiment on elections, simulated: docs/storm.md (SPEC=docs/examples/cloudflare-2020.yaml STORM='--jobs 1')
	@$(BIN)/raftdv-lab storm $(SPEC) $(STORM)

# Results of other commits are not continued: each has its file.
SEEDS ?= 1000
FIRST ?= 1
SIM_RESULTS ?= $(RESULTS)/sim-$(ELECTIONS)-$(FIRST).jsonl
ELECTIONS ?= on
MEMBERS ?= 3,5,7

.PHONY: sim
sim: build ## clusters in virtual time with faults, checked; resumable (SEEDS=1000 FIRST=1 MEMBERS=5 ELECTIONS=on SIM='--views=false')
	@$(BIN)/raftdv-lab sim --seed $(FIRST) --seeds $(SEEDS) --members $(MEMBERS) --elections=$(ELECTIONS) --results $(SIM_RESULTS) $(SIM)

TRIALS ?= 6000
ELECTION_RESULTS ?= $(RESULTS)/elections-$(FIRST).jsonl

.PHONY: elections
elections: ## elections of 3 to 9 members with failing nominees, checked; resumable (TRIALS=6000 FIRST=1)
	@mkdir -p $(RESULTS); $(GO) test -count=1 -v -timeout 0 -run '^TestBatchOfElectionsKeepsInvariants$$' ./internal/election \
		-seed $(FIRST) -elections $(TRIALS) -results "$(abspath $(ELECTION_RESULTS))"

.PHONY: invariants
invariants: ## a line for each invariant, from seeds and planted bugs that it runs now (INVARIANT_SEEDS=20 ELECTIONS=on)
	@$(GO) test -C integration -count=1 -v -timeout $(TIMEOUT) -run '^TestInvariants$$' ./simulate -seeds $(INVARIANT_SEEDS) -elections $(ELECTIONS) | \
		awk '/ in [0-9]+ seeds |replay with|not noticed|^panic|^(FAIL|ok)/'

INVARIANT_SEEDS ?= 20
WORLDS ?= 20000
STATES ?= 20000000

.PHONY: explore
explore: ## every order of events of two and of three members' views, random worlds of 3 to 7, groups whose members are replaced (STATES=20000000 WORLDS=20000 FIRST=1; hours)
	@$(GO) test -count=1 -v -timeout 0 -run '^Test(Explore|RandomWorlds|FirstView)$$' ./barrier -deep -states $(STATES) -worlds $(WORLDS) -world $(FIRST)

STORMS ?= 1000

.PHONY: storms
storms: ## groups of 2 to 7 in simulated storms, each seed checked (STORMS=1000 FIRST=1; a second to ten for each seed)
	@$(GO) test -count=1 -v -timeout 0 -run '^Test(Storms|Mixes)$$' ./ordered -storms $(STORMS) -storm $(FIRST)

.PHONY: etcd-suites
etcd-suites: ## etcd's own tests on stock etcd and etcd-dv, resumable (SUITES='--shard 1/2 --jobs 2'; hours)
	@$(GO) run -C integration ./suites $(SUITES)

.PHONY: etcd-suites-smoke
etcd-suites-smoke: ## those that say most about the transport: minutes
	@$(GO) run -C integration ./suites --preset smoke $(SUITES)

.PHONY: robustness
robustness: ## etcd's robustness tests against dv, resumable (RUNS=40)
	@$(GO) run -C integration ./suites --suite robustness --binary dv --runs $(RUNS) $(SUITES)

.PHONY: pinned
pinned: ## etcd's robustness tests with clients at two members, which serve them in one round trip, resumable (RUNS=100)
	@ETCD_DV_EARLY_COMMIT=on $(MAKE) robustness SUITES="--pinned $(SUITES)"

.PHONY: rolling-swap
rolling-swap: ## members from stock to dv and back under load, checked with etcd's model (FROM=an older etcd-dv, in place of stock)
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) -run TestRollingSwap ./jepsen/scenario -from "$(abspath $(FROM))"

.PHONY: far
far: ## members 50 ms apart that serve clients in one round trip while leaders fail, checked with etcd's model; needs root
	@$(GO) test -C integration -tags long -v -count=1 -timeout $(TIMEOUT) -run TestDistantMembers ./jepsen/scenario

RETURNS ?= 25

.PHONY: returns
returns: ## members whose disks go back under load, checked with etcd's model, resumable (RETURNS=25)
	@mkdir -p $(RESULTS)
	@$(GO) test -C integration -tags long -v -count=1 -timeout 0 -run 'TestRollbacksUnderLoad|TestRestoredCluster' ./jepsen/scenario \
		-rounds $(RETURNS) -results "$(abspath $(RESULTS)/returns.jsonl)"

.PHONY: clean
clean: ## remove what was built
	rm -rf bin $(BUILD)
