# `make run` starts a broker, `make test` tests it. Both need Go and make, nothing else.
# `make help` lists the targets.

# Without a release's tag the version is empty, and kctl reports the next release with "-dev".
VERSION ?= $(shell git describe --tags --exact-match --match 'v[0-9]*' --dirty 2>/dev/null)
COMMIT  ?= $(shell git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)
DATE    ?= $(shell git log -1 --format=%cI 2>/dev/null || echo unknown)
LDFLAGS  = -s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT) -X main.date=$(DATE)
TOOL     = go tool -modfile=internal/tools/go.mod
FUZZTIME ?= 5s

export CGO_ENABLED ?= 0
# Builds, tests and the Dockerfile use the same flags, so that they share the build cache. They
# leave out debug information, which would be most of the linker's work.
SHARED_FLAGS = -trimpath -gcflags=all=-dwarf=false -ldflags=-w
export GOFLAGS := $(filter-out $(SHARED_FLAGS),$(shell go env GOFLAGS 2>/dev/null)) $(SHARED_FLAGS)

SEEDS ?= 3000
# Property tests draw the same cases in every run, so that a commit passes or fails by its content.
# With RAPID_SEED=0 they draw new ones.
export RAPID_SEED ?= 1

.PHONY: all help build man run cluster dist check lint fuzz race race-clusters race-full race-quick race-costly
.PHONY: test test-all test-slow test-brokers test-releases test-upgrade test-unraced
.PHONY: scenarios sim group-sim mutants crash power-loss-sim power-loss kills disk-rollback txn-eviction chaos
.PHONY: network-chaos test-cluster group-load memory-load
.PHONY: compare console-load test-os bench scale interop clients test-packaging generate clean
.PHONY: soak soak-mutants zones zones-page govulncheck test-systemd test-kubernetes test-docker apache

all: build

##@ Build and run

# A line that starts with "##@" begins a group, and "##" after a target describes it.
help: ## list the targets
	@awk '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z-]+:.* ## / { printf "  %-16s %s\n", substr($$1, 1, length($$1) - 1), substr($$0, index($$0, " ## ") + 4) }' Makefile

build: bin/kctl ## build bin/kctl

# Compiling and linking take about a fifth less CPU time with a higher GOGC.
bin/kctl: FORCE
	@test -x $@ || echo "compiling kctl: the first build takes some minutes" >&2
	@GOGC=800 go build -ldflags '$(LDFLAGS)' -o $@ ./cmd/kctl
FORCE:

run: build ## start a broker on 127.0.0.1:9092, with its data in ./karst-data
	@./bin/kctl serve --log-format text

cluster: build ## run three brokers on loopback until Ctrl-C, with their data in ./karst-cluster
	@scripts/cluster.sh

man: build ## generate man pages in build/man
	@./bin/kctl man --dir build/man

PLATFORMS ?= linux/amd64 linux/arm64 linux/386 darwin/amd64 darwin/arm64 windows/amd64
DIST ?= dist

# IMAGE is the repository of the image that the packaged chart runs.
dist: build ## build a release for PLATFORMS in DIST: archives, .deb, .rpm, SBOMs, the Helm chart, checksums
	@LDFLAGS='$(LDFLAGS)' PLATFORMS='$(PLATFORMS)' DIST='$(DIST)' IMAGE='$(IMAGE)' scripts/dist.sh

##@ Tests and linters

# The tests skip vet, because `make lint` runs it.
TALLY = KCTL="$(CURDIR)/bin/kctl" go run ./test/internal/tally -vet=off -timeout 30m
PACKAGES = $(subst $(shell go list -m),.,$(shell go list ./...))
# with-files-that,REGEXP,FILES are the packages in which one of these files has a match.
with-files-that = $(sort $(patsubst %/,%,$(dir $(shell grep -lE '$(1)' $(wildcard $(PACKAGES:=/$(2)))))))
with-tests-that = $(call with-files-that,$(1),*_test.go)
# Some slow tests of these packages measure time, so they run one package at a time.
BROKERS = ./test/e2e/doctorfixes ./test/e2e/taskfailures ./test/chaos ./test/chaos/crash ./test/chaos/diskrollback ./test/integration/powerloss ./test/e2e/process ./test/e2e/upgrade ./test/e2e/manual
SLOW = $(filter-out $(BROKERS) ./test/soak,$(call with-tests-that,testkit.Slow|testing.Short))

test: build ## run the quick tests of every package; requires only Go and make
	@echo "compiling and running the quick tests: a few minutes the first time" >&2
	@GOGC=800 $(TALLY) -short $(FLAGS) ./...

test-all: test test-slow test-brokers ## also run the slow tests and those that need broker processes, earlier releases or root

test-slow: build ## run the slow tests of the packages that can run in parallel
	@$(TALLY) $(SLOW)

test-brokers: build ## run the tests of whole brokers that measure time, one package at a time
	@$(TALLY) -p 1 $(BROKERS)

test-releases: build ## check that the data and backups of every earlier release open intact
	@$(TALLY) -p 1 -run 'Release|Upgrade' $(BROKERS)

check: lint test ## run the checks that every commit should pass

# Runs each of the targets that follow, also after one has failed.
EACH = $(MAKE) --keep-going --no-print-directory
LINTERS = vet vet-tagged gofumpt staticcheck errcheck vet-packaging staticcheck-packaging deadcode actionlint
.PHONY: $(LINTERS)

lint: ## run vet, staticcheck and errcheck, and check formatting, dead code and the GitHub workflows
	@$(EACH) $(LINTERS)
vet:
	go vet ./...
vet-tagged:
	go vet -tags ostest,consoleload,compare,zones,virtualclock ./test/e2e/process ./test/e2e/manual ./test/chaos ./test/bench/compare ./test/chaos/zones \
		./test/scenario ./test/bench/scale ./test/internal/testcluster
gofumpt:
	@out=$$($(TOOL) gofumpt -l $$(git ls-files '*.go' | grep -v '\.pb\.go$$')) && test -z "$$out" || { echo "gofumpt: $$out"; exit 1; }
staticcheck:
	$(TOOL) staticcheck -tags zones,virtualclock ./...
errcheck:
	$(TOOL) errcheck -ignoregenerated -exclude internal/tools/errcheck.txt -tags ostest,consoleload,zones,virtualclock ./...
vet-packaging:
	go vet -C packaging -tags kubernetes,docker .
staticcheck-packaging:
	staticcheck=$$($(TOOL) -n staticcheck) && cd packaging && $$staticcheck -tags kubernetes,docker .
deadcode:
	@out=$$($(TOOL) deadcode -test -tags compare,zones,virtualclock -filter '^github.com/karstlog/karst' ./...) && test -z "$$out" || { echo "$$out"; exit 1; }
actionlint:
	$(TOOL) actionlint -shellcheck= -pyflakes= .github/workflows/*.yml

govulncheck: ## scan the code that Karst calls for known vulnerabilities; requires access to vuln.go.dev
	go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...

##@ Race detector and fuzzing

# Tests that walk through every crash point or flipped bit on one goroutine have nothing for the race detector to find.
ENUMERATIONS = TestEveryFlippedBit|TestEveryOperationFailsOnce|TestCrashAtEveryOperation|TestCrashAtEveryStep|TestDirectoriesSurviveACrashAtEveryOperation|TestEveryDirectoryOperationFailsOnce|TestJournalSurvivesA|TestSimulation
# The slow tests of these packages compute much, or start kctl hundreds of times. They would double
# the time of `make race`, which therefore runs only their quick tests.
COSTLY = ./cmd/kctl ./storage ./storage/commitlog ./protocol/batch
# The race detector can find something only in packages whose code or tests start goroutines,
# synchronize them, or use something that starts them: a context, a socket, a client or a broker.
STARTS = (^|[{;])[[:space:]]*go |\.(AfterFunc|Parallel|Context)|SlowParallel|testkit\.Run
CONCURRENT = $(call with-files-that,$(STARTS)|"(sync|net|unsafe)["/]|/(kgo|karsttest|tasks|synctest)",*.go)
CLUSTERS = ./test/integration/mirror ./test/integration/archive ./test/integration/schemas
# The other packages under test/ are excluded. Most of them run a kctl binary that is built without
# the race detector.
RACED = $(CLUSTERS) $(filter-out ./test/% $(COSTLY),$(CONCURRENT))
# Without inlining, Karst's packages compile in a fifth less time. These quick tests count
# allocations that only inlining avoids, so they are left to `make test`.
NEED_INLINING = DoesNotAllocate(ForAFetch)?$$|TestABatchParsesEachSchemaOnce
# These quick tests print the help of every command, which takes over a minute under the race
# detector. `make race-costly` runs them.
ALL_HELP = TestHelpShowsExamplesOfEveryCommand|TestHelpFitsEightyColumns
UNFIT_FOR_RACE = $(ENUMERATIONS)|$(NEED_INLINING)
# By default each kctl that a script runs would sleep 1 s at its exit.
RACE = GORACE=atexit_sleep_ms=0 CGO_ENABLED=1 go test -race -gcflags='$(shell go list -m)/...=-l -dwarf=false' \
	-timeout 30m -skip '$(UNFIT_FOR_RACE)'

race: ## run the tests with the race detector; requires a C compiler
	@$(EACH) race-clusters race-full race-quick
race-clusters:
	@$(RACE) $(CLUSTERS)
race-full:
	@$(RACE) $(filter-out $(CLUSTERS),$(RACED))
race-quick:
	@$(RACE) -short -skip '$(UNFIT_FOR_RACE)|$(ALL_HELP)' $(COSTLY)

race-costly: ## run the slow tests that `make race` omits, with the race detector
	@$(RACE) -timeout 60m $(COSTLY)

UNRACED = $(sort $(filter-out $(RACED),$(SLOW)) $(call with-tests-that,^func ($(ENUMERATIONS))|raceEnabled))

test-unraced: build ## run the tests of test-slow that `make race` omits or scales down
	@$(TALLY) $(UNRACED)

fuzz: ## run every fuzz target for FUZZTIME
	@scripts/fuzz.sh $(FUZZTIME)

##@ Simulation and mutation tests

sim: ## simulate crashes, network partitions, power loss and disk loss with SEEDS seeds; SEED=n replays one with a full trace
	@go test -count=1 -timeout 50m -v -run 'TestSimulation$(if $(SEED),,|TestZones)' ./test/sim -args $(if $(SEED),-seed=$(SEED),-seeds=$(SEEDS) -first=$(or $(FIRST),1))

MONTHS ?= $(if $(SEED),1,2)
FAULTS ?= $(if $(SEED),1,20)

# The virtual clock advances only when all goroutines wait, so a second core would only add work.
VIRTUAL_CLOCK = -tags virtualclock -ldflags='-w -checklinkname=0' -vet=off -count=1 -cpu 1

scenarios: ## run scenario tests in virtual time: MONTHS months of normal operation and FAULTS fault scenarios; SEED=n prints one of each
	@GOGC=400 go test $(VIRTUAL_CLOCK) -timeout 85m $(if $(SEED),-v) \
		./test/scenario -first=$(or $(SEED),$(FIRST),1) -months=$(MONTHS) -faults=$(FAULTS) $(FLAGS)

group-sim: ## simulate consumer, share and streams groups with SEEDS seeds
	go test -count=1 -timeout 50m -run TestSimulation ./internal/group/consumer ./internal/group/share -args -seeds=$(SEEDS)
	SIM_SEEDS=$(SEEDS) go test -count=1 -timeout 50m -run TestSimulation ./internal/group/streams

mutants: ## run the mutation tests: each injected bug must make a test fail
	@go run ./test/mutants

##@ Fault injection

crash: power-loss-sim power-loss kills ## check that no acknowledged write is lost after power loss or kill -9

power-loss-sim: ## repeatedly simulate power loss on an in-memory disk
	go test -count=1 -timeout 50m -run 'TestPowerLossLeavesASyncedPrefix|TestLogEqualsItsModel|TestCompactionShowsTheFinalState' ./storage/commitlog -rapid.checks=2000
	go test -count=1 -timeout 50m -run TestJournalSurvivesACrashAtEveryOperation/power ./storage -args -slow-logs=1000
	go test -count=1 -timeout 50m -run TestSlowPartitionsSurvivePowerLoss ./test/sim -args -slow-partitions=1000

# The brokers' logs of the last run stay in build/power-loss.
power-loss: build ## simulate POWER_LOSSES power losses of one and of three brokers, and some during an upgrade; FIRST=n selects other seeds; requires root
	@rm -rf build/power-loss && mkdir -p build/power-loss
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 60m -v -parallel 3 -artifacts -outputdir $(CURDIR)/build/power-loss \
		-run 'PowerLoss|Upgrade' ./test/chaos/crash -power-losses=$(or $(POWER_LOSSES),100) -first=$(or $(FIRST),1)

kills: build ## repeatedly kill -9 brokers under load
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 20m -v -run TestKill ./test/chaos/crash -args -rounds=50

# The brokers' logs of the last run stay in build/disk-rollback.
disk-rollback: SEEDS = 100
disk-rollback: $(if $(KCTL),,build) ## test restores from older disks with SEEDS seeds; SEED=n repeats one, KCTL=path tests that binary
	@rm -rf build/disk-rollback && mkdir -p build/disk-rollback
	@KCTL=$(abspath $(or $(KCTL),bin/kctl)) go test -count=1 -timeout 60m -v -parallel 5 -artifacts \
		-outputdir $(CURDIR)/build/disk-rollback ./test/chaos/diskrollback -first=$(or $(SEED),$(FIRST),1) -seeds=$(if $(SEED),1,$(SEEDS))

txn-eviction: build ## run an exactly-once application next to one whose transactional IDs and producers are evicted early
	KCTL=$(CURDIR)/bin/kctl go test -count=1 -timeout 40m -v -run TestExactlyOnceDuringEviction ./test/e2e/taskfailures -idle

REQUIRE ?= full
TIME ?= $(if $(filter full,$(REQUIRE)),10m,0s)
# The timeline and the brokers' logs of the last run stay in build/soak.
SOAK = rm -rf build/soak && mkdir -p build/soak && KCTL=$(abspath $(or $(KCTL),bin/kctl)) \
	go test -count=1 -timeout 0 -v -artifacts -outputdir $(CURDIR)/build/soak ./test/soak -seed=$(or $(SEED),0)

# REQUIRE=short requires fewer steps and faults. It can also list their names, separated by commas.
soak: $(if $(KCTL),,build) ## run the soak test with injected faults for at least TIME; SEED=n repeats a scenario, KCTL=path tests that binary
	@$(SOAK) -run TestSoak -time=$(TIME) -require='$(REQUIRE)'

test-upgrade: build ## upgrade two secured clusters from the previous release under load, and roll them back
	@$(SOAK) -run TestSoak -require='upgrade,the applications finish'

soak-mutants: build ## check that the soak test detects each deliberately faulty variant of kctl; RUN=Mutants/always selects variants
	@$(SOAK) -run '$(or $(RUN),TestMutantsViolateInvariants)' -parallel 2 -mutants

# The brokers' logs of the last run stay in build/zones. FLAGS=-brokers=9 runs fewer clusters at once.
zones: $(if $(KCTL),,build) ## inject faults across three availability zones; RUN=Karst/nine/mtu selects cases, KCTL=path tests that binary
	@rm -rf build/zones && mkdir -p build/zones
	@KCTL=$(abspath $(or $(KCTL),bin/kctl)) go test -tags zones -count=1 -timeout 85m -v -run '$(RUN)' -parallel 64 \
		-artifacts -outputdir $(CURDIR)/build/zones ./test/chaos/zones $(FLAGS)

zones-page: ## run `make zones` with Kafka and client libraries too, and update docs/performance.md
	@scripts/zones.sh $(MAKE) zones FLAGS='-page $(CURDIR)/docs/performance.md $(FLAGS)'

ROUNDS ?= 3
CHAOS ?= 40s

chaos: network-chaos ## kill, stop and restart broker processes for ROUNDS rounds
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -v -timeout 60m ./test/chaos -args -rounds=$(ROUNDS)

network-chaos: build ## inject network partitions for the duration CHAOS; requires root, nft and ip
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -v -timeout 60m -tags ostest -run TestOS ./test/chaos -args -rounds=$(ROUNDS) -duration=$(CHAOS)

test-cluster: build ## test multi-process clusters with many rounds of kill -9, SIGSTOP, restarts and reassignments
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 60m -v -run 'TestOneCluster|TestKillOfEveryRole|TestStoppedBroker|TestRolling|TestClusterScript' ./test/e2e/process -args -rounds=20
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 60m -v -run TestRolling ./test/e2e/upgrade

test-os: ## test full disks, failing syncs, file descriptor limits and system calls; requires root and strace
	go test -count=1 -timeout 20m -tags ostest -run TestOS ./test/e2e/process

##@ Load tests and benchmarks

GROUPS ?= 200
MEMBERS ?= 5
STEADY ?= 60s

group-load: build ## check that GROUPS groups of MEMBERS real clients on three brokers remain stable for STEADY
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 60m -v -run TestManyGroupsStayStable ./test/e2e/process -args -groups=$(GROUPS) -members=$(MEMBERS) -steady=$(STEADY)

memory-load: build ## check that 1,000 slow and greedy clients, mixed and by kind, are served within 512 MiB and 100 ms; requires an idle machine
	KCTL="$(CURDIR)/bin/kctl" go test -count=1 -timeout 30m -v -run TestMemoryLimitHolds ./test/e2e/process -args -memory-clients=1000 -memory-each-kind -memory-latency=100ms

console-load: build ## measure console pages and idle CPU with 40,000 partitions and 10,000 groups on three brokers; requires an idle machine
	KCTL="$(CURDIR)/bin/kctl" go test -tags consoleload -count=1 -timeout 30m -v -run TestConsoleOfALargeCluster ./test/e2e/process

# It fails on a regression against the last release, or against EARLIER=path/to/kctl; EARLIER=none leaves that out.
# FLAGS go to the tests: FLAGS='-run Release/one/everyday'.
compare: build ## benchmark Karst against Apache Kafka and update docs/performance.md; requires root, an idle machine and 35 GB of disk
	KCTL="$(CURDIR)/bin/kctl" scripts/compare.sh -page $(CURDIR)/docs/performance.md \
		-earlier '$(if $(filter none,$(EARLIER)),none,$(abspath $(EARLIER)))' $(FLAGS)
	$(if $(FLAGS),,go test -count=1 -v -run TestCutoverOfAThousandPartitions ./test/integration/mirror -args -timed)

bench: ## run the Go benchmarks
	go test -run '^$$' -bench . -benchmem ./...

# 99 brokers keep about 7 GB of heap in use, so the default GC target would need twice as much.
# Their metadata logs are real files, so the run is faster with TMPDIR on a file system in memory.
scale: ## measure the cost per broker with 12, 48 and 99 brokers (SIZES=12,24 selects others), and run every BenchmarkScale
	@GOMEMLIMIT=10GiB go test $(VIRTUAL_CLOCK) -timeout 85m -v ./test/bench/scale $(if $(SIZES),-brokers=$(SIZES)) $(FLAGS)
	@go test -run '^$$' -bench '^BenchmarkScale' -benchmem -timeout 60m $(call with-tests-that,^func BenchmarkScale)

##@ Clients and packaging

interop: clients test-packaging ## run clients and test-packaging

clients: build ## test clients in Go, C, Python, Node and Java, and run external test suites
	@scripts/interop.sh

apache: $(if $(KCTL),,build) ## run Apache Kafka's own integration tests; RUN=regexp selects tests, KCTL=path tests that binary
	@scripts/apache.sh '$(value RUN)'

test-packaging: ## test the images, the chart, the packages and the README's commands; requires root on Debian
	@scripts/packaging.sh

test-systemd: build ## test the Linux package under systemd; requires root on Debian
	@scripts/systemd.sh

test-kubernetes: build ## test the Helm chart on single-node Kubernetes; requires root on Debian
	@scripts/kubernetes.sh

test-docker: build ## test the Compose file, the images and Testcontainers on Docker; requires root on Debian
	@scripts/docker.sh

##@ Maintenance

generate: ## regenerate the protobuf code; requires protoc on PATH
	go generate ./...

clean: ## delete bin, build and dist
	rm -rf bin build dist
