# Muster: every command that a developer types. `make help` lists them.
SHELL       := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS  := -s -w -X main.version=$(VERSION)
GOBUILD  := GOGC=300 go build -ldflags '$(LDFLAGS)'
FUZZTIME ?= 10s
TEMPLATETIME ?= 60s
SERVER_ARCHS ?= amd64 arm64
AGENT_ARCHS ?= amd64 arm64
LONG     ?= 10m

# The packages whose goroutines share memory.
RACE ?= ./agent ./agent/inventory ./agent/journal ./agent/session ./agent/sys ./api ./api/auth ./cluster/... ./cmd/muster/internal/serve ./dispatch/... \
	./drivers/... ./fsm ./fsm/state ./internal/limits

# Programs, tests and checks are compiled alike, so that each package is compiled once. nomsgpack drops a codec of Gin.
# Debug information, which the linker drops anyway, is not generated.
export CGO_ENABLED := 0
export GOFLAGS := -gcflags=all=-dwarf=false $(filter-out -trimpath -tags=% -gcflags=all=-dwarf=false,$(shell go env GOFLAGS)) -tags=nomsgpack -trimpath

# Tests use the programs of the target build.
export MUSTER_TEST_BIN := $(CURDIR)/bin

.PHONY: help build packages setup test test-lab race check fuzz fuzz-templates torture bench bench-agent demo demo-provision clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{printf "  %-15s %s\n", $$1, $$2}'

build: ## static bin/muster and bin/muster-agent
	@mkdir -p bin
	$(GOBUILD) -o bin/muster ./cmd/muster
	$(GOBUILD) -o bin/muster-agent ./cmd/muster-agent

packages: ## deb and rpm packages of agent and server in dist/, for amd64 and arm64; SERVER_ARCHS=amd64 builds one server only
	@rm -rf dist .cache/packages
	for a in $(AGENT_ARCHS); do GOOS=linux GOARCH=$$a $(GOBUILD) -o .cache/packages/muster-agent-linux-$$a ./cmd/muster-agent; done
	for a in $(SERVER_ARCHS); do GOOS=linux GOARCH=$$a $(GOBUILD) -o .cache/packages/muster-linux-$$a ./cmd/muster; done
	deploy/build-packages '$(VERSION)' .cache/packages dist

.PHONY: release
TARGETS ?= linux_amd64 linux_arm64 darwin_arm64 windows_amd64
release: ## archives, packages, images, chart, SBOM and checksums in dist/, signed with the SSH key in the file RELEASE_KEY; see RELEASING.md
	@scripts/release '$(VERSION)' $(TARGETS)

.PHONY: image up down
IMAGE_ARCH ?= $(shell go env GOARCH)

image: SERVER_ARCHS = $(IMAGE_ARCH)
image: packages ## the container image in dist/muster-image.tar, for this processor or IMAGE_ARCH; needs no Docker
	go run ./deploy/image/build -version '$(VERSION)' -arch $(IMAGE_ARCH) -muster .cache/packages/muster-linux-$(IMAGE_ARCH) -o dist/muster-image.tar

up: ## three nodes behind HAProxy in Docker, and how to sign in; BUS=rabbitmq adds RabbitMQ
	@deploy/compose/compose version >/dev/null
	@$(MAKE) --no-print-directory build image
	@deploy/compose/up dist/muster-image.tar

down: ## stop and remove the containers of make up; DATA=delete also deletes their data
	@deploy/compose/compose down $(if $(filter delete,$(DATA)),--volumes)

setup: ## install what test-lab and check need, after asking (root on Debian; elsewhere says what is missing)
	@scripts/setup-lab

test: build ## the tests that need only Go, like go test ./...; no root, and no change of the machine
	@scripts/gotest ./...

# Lab tests mostly wait, so more of them run at once than there are processors. A load has the machine to itself.
test-lab: setup build ## the tests with guests, libvirt, RabbitMQ and browsers, then the loads (root on Debian)
	@scripts/gotest -only lab -p 2 -parallel 3 -timeout 30m ./...
	@scripts/gotest -only load -p 1 -timeout 30m ./...

.PHONY: test-faults
test-faults: setup build ## make each distinct system call fail also in collections with slow tools (root; 8 minutes)
	@MUSTER_ALL_FAULTS=1 scripts/gotest -only lab -timeout 12h ./agent/resource/... ./agent/plugin ./test/managers

.PHONY: test-kubernetes
test-kubernetes: build ## the Helm chart in a real Kubernetes of one machine, which it installs (root on Debian, and micromamba; 10 minutes)
	@scripts/setup-lab containerd runc containernetworking-plugins tini nftables iproute2 openssl gcc libc6-dev rabbitmq-server
	@scripts/setup-lab --conda helm kubernetes-helm=4.2.0
	@scripts/setup-lab --conda kubernetes kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 coredns=1.8.4
	@MUSTER_TEST_KUBERNETES=1 go test -tags lab,nomsgpack -v -count 1 -timeout 60m -run '^TestKubernetes$$' ./test/deploy

# Password hashes share no memory between callers, and take ten times as long if they are instrumented.
race: build ## the short tests of the concurrent packages, under the race detector
	@CGO_ENABLED=1 GOGC=300 scripts/gotest -race $(foreach p,argon2 blake2b scrypt,-gcflags=golang.org/x/crypto/$(p)=-race=false) -short -timeout 20m $(RACE)

check: ## format, vet, static analysis, shell scripts, types of the web interface, tidy module, generated files
	@scripts/check

fuzz: ## each fuzz target for FUZZTIME (10s)
	@scripts/fuzz $(FUZZTIME)

fuzz-templates: ## our templates beside Debian's FreeMarker on generated templates, for TEMPLATETIME (60s); SEED repeats one run
	@scripts/setup-lab libfreemarker-java default-jdk-headless
	@mkdir -p .cache && go build -o .cache/fuzztemplates ./internal/freemarker/fuzztemplates
	@exec .cache/fuzztemplates -time $(TEMPLATETIME) $(if $(SEED),-seed $(SEED))

torture: setup build ## faults in clusters for LONG (10m) each, then the tests that compare times (root, on a machine that does nothing else)
	@scripts/setup-lab etcd-server
	@MUSTER_HISTORIES=$(LONG) scripts/gotest -timeout 60m -tags load,nomsgpack -parallel 1 -run 'Linearizable|Checker' ./cluster
	@MUSTER_EDIT_SEEDS=1-1000 scripts/gotest -timeout 60m -run RandomEdits ./agent
	@MUSTER_ROLLOUTS=$(LONG) scripts/gotest -timeout 60m -run RandomSequences ./fsm/rules/rollout
	@MUSTER_LARGE_HOST=1 scripts/gotest -timeout 60m -tags lab,nomsgpack -run ThousandsOfResources ./test/machine
	@MUSTER_ROLLING_UPGRADE=1 scripts/gotest -timeout 60m -tags lab,nomsgpack -run RollingUpgrade ./test/machine
	@MUSTER_TORTURE=$(LONG) scripts/gotest -only load -timeout 60m ./test/torture
	@MUSTER_BUSY=$(LONG) scripts/gotest -only torture -p 1 -parallel 1 -timeout 60m ./...

bench: build ## what Muster promises about speed, against etcd and bare Raft (12 minutes, on a machine that does nothing else); ONLY=SECTION runs a part
	@scripts/setup-lab etcd-server
	@mkdir -p bench .cache && go build -o .cache/bench ./test/bench
	@exec .cache/bench -bin bin $(if $(ONLY),-only $(ONLY))

.PHONY: bench-fleet
bench-fleet: build ## lists of 10,000 hosts, and a command to 1,000 agents (3 minutes, on a machine that does nothing else)
	@mkdir -p bench .cache && go build -o .cache/bench ./test/bench
	@exec .cache/bench -bin bin -only fleet -out bench/fleet.json

.PHONY: bench-scale
SCALE := files,organizations,history,large,agents
bench-scale: build ## hosts with 90 days of history, 2,000 organizations, 10,000 agents (over an hour, about 30 GB of disk); ONLY=SECTION runs a part, KEEP=1 keeps the nodes' data
	@mkdir -p bench .cache && go build -o .cache/bench ./test/bench
	@exec .cache/bench -bin bin -only $(or $(ONLY),$(SCALE)) $(if $(KEEP),-keep) -out bench/scale.json

bench-agent: build ## the agent against Puppet, CFEngine and Ansible, which it installs as root (8 minutes, on a machine that does nothing else)
	@scripts/setup-bench-agent
	@mkdir -p bench .cache && go build -o .cache/bench ./test/bench
	@exec .cache/bench -bin bin -only converge -out bench/agent.json
	@MUSTER_TEST_BIN=$$PWD/bin go test -tags lab,nomsgpack -v -run '^$$' -bench AgainstAnsible -benchtime 1x -timeout 30m ./test/bench

.PHONY: bench-web web-pictures
bench-web: build ## the budgets of the web interface with 10,000 hosts, in Chromium (3 minutes); AGED=DIR uses the kept hosts of bench-scale ONLY=large
	@MUSTER_TEST_AGED=$(AGED) go test -tags lab,nomsgpack -v -run '^$$' -bench Budgets -benchtime 1x ./test/web

web-pictures: build ## the pictures of docs/how-to/web.md; needs Chromium and pngquant
	@scripts/web-pictures

demo: build ## the main job on this machine, without root: three nodes, two agents (KEEP=1 leaves them running)
	@mkdir -p .cache && go build -o .cache/demo ./test/demo
	@exec .cache/demo -bin bin $(if $(KEEP),-keep)

.PHONY: ui-vendor ui-check ui-format
UI_TOOLS := cd api/ui/tools && npm install --silent --ignore-scripts --no-audit --no-fund &&

ui-check: ## check the types of the web interface, with those of the API; needs npm
	go run ./api/ui/tools/types >api/ui/types.d.ts
	$(UI_TOOLS) npx tsc

ui-format: ## format the web interface; needs npm
	$(UI_TOOLS) cd .. && tools/node_modules/.bin/prettier --log-level warn --print-width 140 --embedded-language-formatting off --write static '!static/vendor'

ui-vendor: ## rebuild the libraries of the web interface with npm, after changing api/ui/tools/package.json
	$(UI_TOOLS) node vendor.mjs

demo-provision: build ## create, install, stop, start and destroy a machine on a private libvirt (root; DRIVER=qemu or pxe in place of LXC)
	@mkdir -p .cache && go build -o .cache/demoprovision ./test/demoprovision
	@exec .cache/demoprovision $(if $(DRIVER),-driver $(DRIVER))

clean: ## remove what the other targets made
	rm -rf bin dist bench .cache
