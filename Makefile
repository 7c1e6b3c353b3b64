# The commands for developing Muster. `make help` lists them.
SHELL       := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

VERSION  ?= $(shell git describe --tags --match 'v[0-9]*' --always --dirty 2>/dev/null || echo dev)
LDFLAGS  := -s -w -X main.version=$(VERSION)
GOBUILD  := GOGC=300 go build -ldflags '$(LDFLAGS)'
FUZZTIME ?= 10s
TEMPLATETIME ?= 60s
SERVER_ARCHS ?= amd64 arm64
AGENT_ARCHS ?= amd64 arm64

# Programs and tests use the same flags, so that they share the build cache. nomsgpack drops a codec that Gin includes by
# default. The compiler skips debug information, which the linker would drop anyway.
export CGO_ENABLED := 0
export GOFLAGS := -gcflags=all=-dwarf=false $(filter-out -trimpath -tags=% -gcflags=all=-dwarf=false,$(shell go env GOFLAGS)) -tags=nomsgpack -trimpath

# Tests run the programs from `make build` instead of building their own.
export MUSTER_TEST_BIN := $(CURDIR)/bin

.PHONY: help build packages setup test test-slow test-lab test-full test-parts race check fuzz fuzz-templates bench bench-agent demo demo-provision clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sort | awk -F ':.*## ' '{printf "  %-15s %s\n", $$1, $$2}'

build: ## build bin/muster and bin/muster-agent as static programs
	@test -e bin/muster || echo "The first build can take several minutes. Later builds take seconds."
	$(GOBUILD) -o bin/ ./cmd/muster ./cmd/muster-agent

packages: ## build deb and rpm packages for amd64 and arm64 in dist/; SERVER_ARCHS=amd64 builds only one server
	@rm -rf dist .cache/packages
	for a in $(AGENT_ARCHS); do GOOS=linux GOARCH=$$a $(GOBUILD) -o .cache/packages/muster-agent-linux-$$a ./cmd/muster-agent; done
	for a in $(SERVER_ARCHS); do GOOS=linux GOARCH=$$a $(GOBUILD) -o .cache/packages/muster-linux-$$a ./cmd/muster; done
	deploy/build-packages '$(VERSION)' .cache/packages dist

.PHONY: release
TARGETS ?= linux_amd64 linux_arm64 darwin_arm64 windows_amd64
release: ## build a release in dist/ and sign it with the key files RELEASE_KEY and APT_KEY; see RELEASING.md
	@scripts/release '$(VERSION)' $(TARGETS)

.PHONY: image up down
IMAGE_ARCH ?= $(shell go env GOARCH)

image: SERVER_ARCHS = $(IMAGE_ARCH)
image: packages ## build the container image dist/muster-image.tar for this processor or IMAGE_ARCH; needs no Docker
	go run ./deploy/image/build -version '$(VERSION)' -arch $(IMAGE_ARCH) -muster .cache/packages/muster-linux-$(IMAGE_ARCH) -o dist/muster-image.tar

up: ## start three nodes behind HAProxy in Docker; BUS=rabbitmq adds RabbitMQ
	@deploy/compose/compose version >/dev/null
	@$(MAKE) --no-print-directory build image
	@deploy/compose/up dist/muster-image.tar

down: ## remove the containers that make up started; DATA=delete also deletes their data
	@deploy/compose/compose down $(if $(filter delete,$(DATA)),--volumes)

setup: ## install what check and the lab tests need, after asking (needs root on Debian; elsewhere, names what is missing)
	@scripts/setup-lab

check: ## check formatting, lint, shell and Python scripts, workflows, the web interface's types, go.mod and generated files
	@scripts/check

# test/gotest/parts.go lists the tests of the next five targets, and the programs that each of them installs.
test: build ## run the quick tests; they need only Go, and don't change the machine
	@scripts/gotest -quick

test-slow: build ## run the other tests that need only Go, such as the end-to-end tests
	@scripts/gotest -part ci-slow

race: build ## run the core packages' short tests under the race detector
	@scripts/gotest -part ci-race

test-lab: build ## run one test each with a guest, libvirt, PXE, RabbitMQ, a browser and Compose (needs root on Debian)
	@scripts/gotest -part ci-lab

test-full: build ## run all tests that CI omits, for hours; PART=NAME runs one part, LONG=10m extends randomized tests
	@$(if $(LONG),MUSTER_LONG=$(LONG)) scripts/gotest -part $(PART)

test-parts: ## list the parts of test-full
	@scripts/gotest -parts

fuzz: ## run each fuzz target for FUZZTIME (10s)
	@scripts/fuzz $(FUZZTIME)

fuzz-templates: ## compare the template engine with Debian's FreeMarker for TEMPLATETIME (60s); SEED repeats a run
	@scripts/setup-lab libfreemarker-java default-jdk-headless
	@mkdir -p .cache && go build -o .cache/fuzztemplates ./internal/freemarker/fuzztemplates
	@exec .cache/fuzztemplates -time $(TEMPLATETIME) $(if $(SEED),-seed $(SEED))

# The benchmarks are a module of their own, so that Muster does not depend on what it is compared with.
BUILD_BENCH := mkdir -p bench && go build -C test/bench -o ../../.cache/bench .

bench: build ## compare the server with etcd and bare Raft (12 minutes on an idle machine); ONLY=SECTION runs one section
	@scripts/setup-lab etcd-server
	@$(BUILD_BENCH)
	@exec .cache/bench -bin bin $(if $(STORE),-store $(STORE)) $(if $(ONLY),-only $(ONLY))

.PHONY: bench-day
bench-day: build ## measure a working day with up to 10,000 hosts (needs an idle machine for up to an hour); ONLY=1000 runs one size
	@scripts/setup-lab rabbitmq-server
	@go test -v -run '^$$' -bench 'Day/$(if $(ONLY),^$(ONLY)$$)' -benchtime 1x -timeout 0 ./test/day

.PHONY: bench-fleet
bench-fleet: build ## measure listing 10,000 hosts and running a command on 1,000 agents (3 minutes on an idle machine)
	@$(BUILD_BENCH)
	@exec .cache/bench -bin bin $(if $(STORE),-store $(STORE)) -only fleet

.PHONY: bench-scale
SCALE := files,organizations,history,large
bench-scale: build ## measure large clusters (over an hour, 30 GB of disk); ONLY=SECTION runs one section, KEEP=1 keeps the data
	@$(BUILD_BENCH)
	@exec .cache/bench -bin bin $(if $(STORE),-store $(STORE)) -only $(or $(ONLY),$(SCALE)) $(if $(KEEP),-keep) $(if $(AGED),-aged $(AGED))

bench-agent: build ## compare the agent with Puppet, CFEngine and Ansible (needs root; 16 minutes on an idle machine)
	@scripts/setup-bench-agent
	@$(BUILD_BENCH)
	@exec .cache/bench -bin bin -only converge
	@go test -C test/bench -tags lab,nomsgpack -v -run '^$$' -bench 'AgainstAnsible|NewHost' -benchtime 1x -timeout 60m .

.PHONY: bench-publish
bench-publish: ## put the results of the benchmarks that you have run into the pages in docs/develop
	@cp bench/*.json test/report/published/
	@go generate ./test/report

.PHONY: bench-web web-pictures
bench-web: build ## measure the web interface with 10,000 hosts (3 minutes); AGED=DIR uses the data kept by bench-scale ONLY=large
	@scripts/setup-lab chromium-headless-shell
	@MUSTER_TEST_AGED=$(AGED) go test -tags lab,nomsgpack -v -run '^$$' -bench Budgets -benchtime 1x ./test/web

web-pictures: setup build ## retake the screenshots in docs/images
	@scripts/setup-lab pngquant
	@scripts/web-pictures

.PHONY: docs docs-serve recording
DOCS_TOOLS := command -v npm >/dev/null || { echo "npm is missing: install Node.js" >&2; exit 1; }; \
	cd docs && npm install --silent --ignore-scripts --no-audit --no-fund &&

docs: ## build the documentation site in docs/.vitepress/dist and check its links; needs npm
	@$(DOCS_TOOLS) npx vitepress build

docs-serve: ## preview the documentation site while you edit it; needs npm
	@$(DOCS_TOOLS) npx vitepress dev

recording: build ## record the README's terminal session again
	@scripts/setup-lab termtosvg
	@scripts/record-drift

demo: build ## demonstrate Muster with three nodes and three agents, without root; KEEP=1 leaves them running
	@mkdir -p .cache && go build -o .cache/demo ./test/demo
	@exec .cache/demo -bin bin $(if $(KEEP),-keep)

.PHONY: ui-vendor ui-check ui-format
UI_TOOLS := command -v npm >/dev/null || { echo "npm is missing: install Node.js" >&2; exit 1; }; \
	cd api/ui/tools && npm install --silent --ignore-scripts --no-audit --no-fund &&
UI_PRETTIER := cd .. && tools/node_modules/.bin/prettier --log-level warn --print-width 120 \
	--embedded-language-formatting off static '!static/vendor'

ui-check: ## check the web interface's formatting, and its types against the API; needs npm
	go run ./api/ui/tools/types >api/ui/types.d.ts
	$(UI_TOOLS) npx tsc && $(UI_PRETTIER) --check

ui-format: ## format the web interface; needs npm
	$(UI_TOOLS) $(UI_PRETTIER) --write

ui-vendor: ## rebuild the web interface's libraries after a change to api/ui/tools/package.json; needs npm
	$(UI_TOOLS) node vendor.mjs

demo-provision: build ## demonstrate provisioning on a private libvirt (needs root); DRIVER=qemu or DRIVER=pxe replaces LXC
	@mkdir -p .cache && go build -o .cache/demoprovision ./test/demoprovision
	@exec .cache/demoprovision $(if $(DRIVER),-driver $(DRIVER))

clean: ## remove everything that the other targets built
	rm -rf bin dist bench .cache docs/.vitepress/dist
