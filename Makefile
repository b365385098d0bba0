# On a machine with rustup, make and a C compiler, `make run` and `make test` set up everything else.
# `make dist` builds the packages; see host/docs/tutorial/install.md.

CARGO  ?= cargo
# Otherwise each Cargo under `make -j` warns that it cannot reach make's jobserver.
export CARGO_MAKEFLAGS ?=
GUESTS := kv ping counter wallet limiter redis-guest
# Built apart, so that the SDK's feature `app` stays off in the others.
APPS   := bank conduit poll
WASM   := wasm32-wasip2
PURE   := wasm32-unknown-unknown
OUT    := target/guests
# host/server/build.rs compiles the guests in the same way and place, so they compile only once.
GUEST_CARGO := CARGO_ENCODED_RUSTFLAGS= RUSTC_WRAPPER= RUSTC_WORKSPACE_WRAPPER= \
  CARGO_TARGET_DIR=target/built-in-guests $(CARGO)
GUEST_FLAGS := --locked --profile guest --target $(WASM)
# Tests and `make run` select the whole workspace, so they share features and compile once.
TESTED := --locked --workspace --features vnode-server/sim
# Cargo leaves these out of --tests and --all-targets, even if they are also named.
SUITES := --test it --test conformance --test sim
# Process tests often wait, so they run on two threads per core.
WAITING := $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) * 2)))
PROCESS_TESTS := RUST_TEST_THREADS=$(WAITING) $(CARGO) test $(TESTED) --no-fail-fast --test it --test conformance
SIMULATIONS := $(CARGO) test $(TESTED) --test sim
# The benchmark runner; see host/benches/README.md.
RUNNER := $(CARGO) build $(TESTED) --bin benchmarks && target/debug/benchmarks
# `make test` leaves these tests to `make test-all`.
SLOW := $(shell sed 's/\#.*//' tests/slow.txt)
SKIP :=
STEP := $(MAKE) --no-print-directory
TIMES := python3 -B tests/loop/times.py
RUN    ?= --vnode kv --vnode ping --vnode counter
OTHER_ARCHITECTURE := $(filter-out $(shell uname -m),x86_64 aarch64)
# What the optimised binary is made from.
SOURCES = Cargo.toml Cargo.lock $(shell find host guest-sdk guests wit -type f \
  -not -path 'host/benches/*' -not -path 'host/dist/*' -not -path 'host/site/*' \
  -not -path '*/node_modules/*' -not -path '*/target/*' -not -path '*/.*' -not -name '*.pyc')

.PHONY: run build guests host faults test test-all slow compile lint check-pure unit simulate conformance-guests
.PHONY: plain-guests app-guests sdks integration docs nodes tools quick release-check upgrade-test soak libraries fuzz
.PHONY: scale bench measure costs costs-baseline pgo dist dist-check install-check clean
.PHONY: forum forum-in-rust search-bench queues-bench check check-changes times macos-check workflow-check

run: plain-guests
	@echo "== target/debug/host, a quick build; for production and benchmarks use \`make build\`"
	@$(CARGO) build $(TESTED) --bin host
	@echo "== starting a node with kv, ping and counter (Ctrl-C stops it)"
	@target/debug/host $(RUN)

build: guests host
	@echo "== built target/release/host and $(OUT)/*.wasm"

guests: plain-guests app-guests

plain-guests: BUILT = $(GUESTS)
app-guests: BUILT = $(APPS)
forum-in-rust: BUILT = forum
plain-guests app-guests forum-in-rust: target/.wasm-targets
	@echo "== guests: $(BUILT)"
	@$(GUEST_CARGO) build $(GUEST_FLAGS) $(addprefix -p ,$(BUILT))
	@mkdir -p $(OUT)
	@for guest in $(BUILT); do \
	  built=target/built-in-guests/$(WASM)/guest/$$(echo $$guest | tr - _).wasm; \
	  named=$(OUT)/$${guest%-guest}.wasm; \
	  cmp -s $$built $$named || cp $$built $$named || exit; \
	done

# The application of the benchmark `forum`, in each language.
forum: forum-in-rust
	@cp $(OUT)/forum.wasm $(OUT)/forum-rust.wasm
	@tests/conformance/build-guests.sh forum

search-bench queues-bench:
	@tests/conformance/build-guests.sh $(@:-bench=)

host: guests
	@echo "== host, fully optimised"
	@$(CARGO) build --locked --release

# Everything that must pass before a change lands. Process tests get the machine to themselves.
test: SKIP = $(addprefix --skip ,$(SLOW))
test: export GUEST_GROUPS = rust python typescript
test: target/.wasm-targets
	@rm -rf target/times
	@$(STEP) -j3 timed-compile timed-tools timed-sdks
	@$(STEP) -j3 timed-simulate timed-unit timed-lint timed-check-pure SKIP='$(SKIP)'
	@$(STEP) timed-integration SKIP='$(SKIP)'
	@$(TIMES) report && echo "== all good"

test-all: test
	@$(STEP) timed-docs timed-site-check timed-slow

slow: nodes conformance-guests tools
	@echo "== the tests in tests/slow.txt"
	@$(CARGO) test $(TESTED) -- $(SLOW)
	@$(SIMULATIONS) -- $(SLOW)
	@$(PROCESS_TESTS) -- $(SLOW)

# Runs a target, and records how long it and each of its tests took.
timed-integration: export RUST_TEST_THREADS = $(WAITING)
timed-%:
	@$(TIMES) step $* $(STEP) $*

# Prints the times of the last `make test` or `make check` again.
times:
	@$(TIMES) report

# The lints, and the tests of what differs from the upstream branch, or from BASE=COMMIT.
check: SKIP = $(addprefix --skip ,$(SLOW))
check: export GUEST_GROUPS = rust python typescript
check: target/.wasm-targets
	@rm -rf target/times
	@python3 -B tests/loop/changes.py $(BASE) >target/changes.mk
	@$(STEP) -f target/changes.mk -f Makefile check-changes SKIP='$(SKIP)'
	@$(TIMES) report && echo "== all good"

check-changes:
	@$(STEP) -j2 timed-lint $(if $(CHANGED_SCRIPTS),timed-sdks) \
	  $(if $(CHANGED_PACKAGES),timed-unit PACKAGES='$(CHANGED_PACKAGES)')
	$(if $(CHANGED_SIMULATIONS),@$(STEP) timed-simulate FILTER="$(CHANGED_SIMULATIONS)")
	$(if $(CHANGED_PROCESS),@$(STEP) timed-integration FILTER="$(CHANGED_PROCESS)")

# CLIPPY_IN_BUILD=yes moves Clippy from `lint` to here. It then checks only the crates that Cargo
# compiles, so it needs a fresh checkout. Huge pages speed up rustc's allocator.
compile: export RUSTC_WRAPPER = $(CURDIR)/tests/rustc-wrapper.sh
compile: export MALLOC_CONF = thp:always,metadata_thp:always
compile: guests
	@echo "== host and all tests"
	@$(CARGO) build $(TESTED) --bins $(SUITES)
	@$(CARGO) build $(TESTED) --lib --tests $(if $(CLIPPY_IN_BUILD),--bench '*')

lint: guests tools
	@echo "== format and lints"
	@$(CARGO) fmt --all --check
	@$(CARGO) fmt --manifest-path tests/guests/Cargo.toml --all --check
	@rustfmt --edition 2024 --check tests/fuzz/*.rs tests/fuzz/targets/*.rs
ifeq ($(CLIPPY_IN_BUILD),)
	@$(CARGO) clippy $(TESTED) --all-targets -- -D warnings
	@$(CARGO) clippy $(TESTED) $(SUITES) -- -D warnings
endif
	@$(GUEST_CARGO) clippy $(GUEST_FLAGS) $(addprefix -p ,$(GUESTS) $(APPS) forum) -- -D warnings
	@clippy-driver --edition=2024 --crate-type=cdylib --emit=metadata --out-dir target/preload -D warnings tests/preload/distort.rs
	@shellcheck $(wildcard .ci/* tests/*.sh tests/clients/*.sh tests/conformance/*.sh tests/dashboard/*.sh tests/fuzz/*.sh tests/libraries/*.sh tests/libraries/typescript/*.sh tests/manual/*.sh tests/upgrade/*.sh host/pgo/* host/dist/*.sh host/site/*.sh host/benches/*.sh)

# The pure core compiles for a target that has no operating system: it cannot do I/O.
check-pure: target/.wasm-targets
	@echo "== the pure core, without an operating system"
	@$(CARGO) check --locked -p vnode-ring -p vnode-procedure -p vnode-tables \
		-p vnode-queue -p vnode-search --target $(PURE)

# CRATE=store selects the crate in host/store, PACKAGES several by name, and FILTER the tests whose
# names contain it.
unit: SELECTED = $(if $(CRATE),--manifest-path host/$(CRATE)/Cargo.toml,$(addprefix -p ,$(PACKAGES)))
unit: guests
	@echo "== tests of $(or $(CRATE),$(PACKAGES),each crate)"
	@$(CARGO) test --no-fail-fast $(if $(SELECTED),--locked $(SELECTED),$(TESTED)) -- $(FILTER) $(SKIP)

# Deterministic simulation of whole clusters in one process. SIM_SEEDS=1000 runs more seeds.
simulate: guests conformance-guests
	@echo "== simulation of control planes, and of whole nodes and their clients, with faults"
	@$(SIMULATIONS) -- $(FILTER) $(SKIP)

# Simulates a cluster of SCALE_NODES, and prints its traffic, connections and times.
scale: guests
	@SCALE_NODES=$${SCALE_NODES:-32} $(SIMULATIONS) -- --nocapture scale::strong_service

conformance-guests: target/.wasm-targets
	@echo "== guests in Python, JavaScript and TypeScript"
	@tests/conformance/build-guests.sh

sdks: conformance-guests
	@echo "== lints and native tests in Python and TypeScript"
	@tests/check-sdks.sh
	@tests/dashboard/lint.sh

# The host with failpoints.
faults: host
	@echo "== host-faults"
	@$(CARGO) build --locked --release -p host -p host-faults

# The binaries that process tests start, in target/debug.
nodes: guests
	@echo "== host and host-faults for tests"
	@$(CARGO) build $(TESTED) --bins

tools:
	@tests/install-tools.sh

# Runs the process tests whose names contain FILTER. Few need the guests that take minutes to build.
quick: export GUEST_GROUPS = rust python typescript \
  $(if $(findstring checkout,$(FILTER))$(findstring languages,$(FILTER)),python_extras javascript)
quick: nodes conformance-guests
	$(if $(FILTER),,$(error name a test, for example: make quick FILTER=kv::))
	@TEST_PATIENCE=$${TEST_PATIENCE:-60} $(PROCESS_TESTS) -- $(FILTER)

# Checks the dependencies against the RustSec database, which needs the network.
.PHONY: advisories
advisories:
	@$(CARGO) deny --version >/dev/null 2>&1 || $(CARGO) install --locked cargo-deny
	@$(CARGO) deny --locked --manifest-path host/Cargo.toml --exclude-dev check --config .cargo/deny.toml advisories

# Smoke-tests the optimised binary, which `make test` does not build.
release-check: build tools
	@echo "== smoke tests of target/release/host"
	@HOST_BINARY=$(CURDIR)/target/release/host $(PROCESS_TESTS) -- kv:: counter:: durability:: tools:: tutorials::
	@$(STEP) advisories

# Rolls a cluster of each release to this tree. It builds the releases from the git history.
upgrade-test: nodes conformance-guests
	@echo "== rolling upgrades from each release"
	@for version in 0.1.0 0.1.1 0.1.2 0.1.3; do tests/upgrade/released-host.sh $$version || exit; done
	@$(PROCESS_TESTS) -- --include-ignored replication::upgrade:: released::

# BullMQ, RQ, Celery, Django and others against the redis guest, while a node is killed, and
# the cluster clients of redis-py and ioredis. Then packages in guests.
libraries: nodes conformance-guests
	@echo "== real libraries on the redis guest"
	@tests/libraries/install.sh
	@$(PROCESS_TESTS) -- --ignored --nocapture redis::libraries:: slots::
	@echo "== real libraries in Python guests"
	@tests/libraries/python.sh
	@echo "== real libraries and the web's globals in a TypeScript guest"
	@tests/libraries/typescript/run.sh
	@echo "== an answer of 90 s through the openai package in guests/chat"
	@CHAT_ANSWER_SECONDS=90 $(PROCESS_TESTS) -- examples::chat::

# Backups in S3, against SeaweedFS, which needs micromamba. `make soak` includes it.
.PHONY: s3-test
s3-test: nodes
	@echo "== backups in S3"
	@$(PROCESS_TESTS) -- --ignored backup::s3::

# The long runs: more seeds, longer fault schedules, and the tests marked `#[ignore = "soak"]`.
soak: nodes conformance-guests tools
	@tests/libraries/install.sh
	@SIM_SEEDS=$${SIM_SEEDS:-6} $(MAKE) --no-print-directory simulate
	@SIM_SEEDS=$${STRONG_SEEDS:-1000} $(SIMULATIONS) -- linearizable_under_random_faults
	@SIM_SEEDS=$${TRANSACTION_SEEDS:-100} $(SIMULATIONS) -- serializable_under_random_faults
	@NEMESIS_SECONDS=$${NEMESIS_SECONDS:-60} $(PROCESS_TESTS) -- nemesis::
	@NEMESIS_SECONDS=$${NEMESIS_SECONDS:-600} $(PROCESS_TESTS) -- --ignored

# Runs each fuzz target, or those in TARGETS, for FUZZ_SECONDS (default 600).
fuzz:
	@tests/fuzz/run.sh $(TARGETS)

# `sync` flushes the compilers' output first, which would otherwise stall the nodes' writes.
integration: nodes conformance-guests tools
	@echo "== tests of whole nodes"
	@sync
	@$(PROCESS_TESTS) -- $(FILTER) $(SKIP)

docs:
	@echo "== documentation"
	@RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" $(CARGO) doc $(TESTED) --no-deps --document-private-items

# The manual as a static site, in target/site.
.PHONY: site site-check
site:
	@host/site/build.sh

site-check: site tools
	@echo "== the manual's site in Chromium"
	@tests/npm-install.sh dashboard
	@node tests/dashboard/manual.js

bench: guests conformance-guests target/dist/host
	@$(CARGO) bench --locked --bench micro
	@$(CARGO) bench --locked --bench micro -- tax
	@$(CARGO) bench --locked --bench micro -- moves
	@$(RUNNER) durable defaults start platforms overload

# Runs the scenarios in ARGS, for example: make measure ARGS='durable --rows "three SET"'.
measure: guests $(if $(findstring forum,$(ARGS)),forum) $(addsuffix -bench,$(filter search queues,$(ARGS)))
	@$(RUNNER) $(ARGS)

# Fails if a command costs over 3 % more than host/benches/costs.txt says. It measures a build
# without PGO, whose code would depend on the training run.
costs: host forum
	@$(RUNNER) costs --host target/release/host $(ARGS)

costs-baseline: host forum
	@$(RUNNER) costs --host target/release/host --record $(ARGS)

# Builds target/dist/host with a freshly trained profile, even if no source has changed.
pgo: pgo-guests
	@host/pgo/build.sh

# The guests that the training runs.
.PHONY: pgo-guests
pgo-guests: guests search-bench queues-bench
	@tests/conformance/build-guests.sh forum_in_typescript

target/dist/host: $(SOURCES) | pgo-guests
	@host/pgo/build.sh

target/dist/$(OTHER_ARCHITECTURE)/host: $(SOURCES) | guests
	@host/dist/cross.sh build $(OTHER_ARCHITECTURE)

# Tarballs, Debian packages, npm packages and wheels for x86-64 and arm64, in target/dist.
dist: target/dist/host target/dist/$(OTHER_ARCHITECTURE)/host
	@host/dist/package.sh $< target/dist target/dist/$(OTHER_ARCHITECTURE)/host

# Installs each kind of package in a temporary directory, and uses it as a new user would.
dist-check: dist
	@tests/install-tools.sh dist
	@tests/check-install.sh packages target/dist
	@tests/check-first-app.sh target/dist

# Only checks the types, because nothing here can run a binary for macOS.
macos-check: guests
	@host/dist/cross.sh check aarch64-apple-darwin

# Lints the release workflow. It needs actionlint, from conda-forge for example.
workflow-check:
	@actionlint

# The same for `cargo install --git` of the last commit. It compiles everything from scratch.
install-check: target/.wasm-targets
	@tests/check-install.sh cargo

# The targets are installed once; the stamp spares asking rustup each time.
target/.wasm-targets:
	@echo "== Rust targets $(WASM) and $(PURE)"
	@rustup target add $(WASM) $(PURE)
	@mkdir -p target && touch $@

clean:
	$(CARGO) clean
