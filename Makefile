# On a machine with rustup, make and a C compiler, `make run` and `make test` set up everything else.
# `make dist` builds the packages; see host/docs/installing.md.

CARGO  ?= cargo
GUESTS := kv ping counter wallet limiter redis-guest
WASM   := wasm32-wasip2
PURE   := wasm32-unknown-unknown
OUT    := target/guests
# host/server/build.rs compiles the guests in the same way and place, so they compile only once.
GUEST_CARGO := CARGO_ENCODED_RUSTFLAGS= RUSTC_WRAPPER= RUSTC_WORKSPACE_WRAPPER= \
  CARGO_TARGET_DIR=target/built-in-guests $(CARGO)
GUEST_FLAGS := --locked --profile guest --target $(WASM) $(addprefix -p ,$(GUESTS))
# Tests always build the whole workspace, so dependencies keep their features and compile once.
TESTED := --locked --release --workspace --config .cargo/tested.toml
# Process tests mostly wait, so they run on 1.5 threads per core.
WAITING := $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) * 3 / 2)))
# The nodes of process tests and simulations get some optimisation: several share each core.
CRATES := host host-faults vnode $(addprefix vnode-,access api backup bench cluster config handoff protocol replica rollout runtime server store wasm)
NODES  := $(TESTED) $(foreach crate,$(CRATES),--config profile.release.package.$(crate).opt-level=1)
PROCESS_TESTS := RUST_TEST_THREADS=$(WAITING) $(CARGO) test $(TESTED) --features nodes --test it --test conformance
RUN    ?= --vnode kv --vnode ping --vnode counter
# What the optimised binary is made from.
SOURCES = Cargo.toml Cargo.lock $(shell find host guest-sdk guests wit -type f \
  -not -path 'host/docs/*' -not -path 'host/benches/*' -not -path 'host/dist/*' -not -name '*.md' \
  -not -path '*/node_modules/*' -not -path '*/target/*' -not -path '*/.*' -not -name '*.pyc')

.PHONY: run build guests host faults test lint check-pure unit simulate conformance-guests
.PHONY: sdks integration docs nodes tools quick release-check upgrade-test soak libraries fuzz
.PHONY: scale bench pgo dist dist-check install-check clean

run: build
	@echo "== starting a node with kv, ping and counter (Ctrl-C stops it)"
	@target/release/host $(RUN)

build: guests host
	@echo "== built target/release/host and $(OUT)/*.wasm"

guests: target/.wasm-targets
	@echo "== guests: $(GUESTS)"
	@$(GUEST_CARGO) build $(GUEST_FLAGS)
	@mkdir -p $(OUT)
	@for guest in $(GUESTS); do \
	  built=target/built-in-guests/$(WASM)/guest/$$(echo $$guest | tr - _).wasm; \
	  named=$(OUT)/$${guest%-guest}.wasm; \
	  cmp -s $$built $$named || cp $$built $$named || exit; \
	done

host: guests
	@echo "== host (the first build takes some minutes: it compiles a WebAssembly compiler)"
	@$(CARGO) build --locked --release --workspace --bin host

# Everything that must pass before a change lands. With -j2, one target compiles while another runs
# its tests. Process tests then get the machine to themselves.
test: lint check-pure
	@$(MAKE) --no-print-directory -j2 simulate unit nodes sdks
	@$(MAKE) --no-print-directory integration docs
	@echo "== all good"

lint: guests tools
	@echo "== format and lints"
	@$(CARGO) fmt --all --check
	@$(CARGO) fmt --manifest-path tests/guests/Cargo.toml --all --check
	@rustfmt --edition 2024 --check tests/fuzz/*.rs tests/fuzz/targets/*.rs
	@$(CARGO) clippy $(TESTED) --all-targets --features nodes -- -D warnings
	@$(GUEST_CARGO) clippy $(GUEST_FLAGS) -- -D warnings
	@clippy-driver --edition=2024 --crate-type=cdylib --emit=metadata --out-dir target/preload -D warnings tests/preload/distort.rs
	@shellcheck $(wildcard tests/*.sh tests/conformance/*.sh tests/dashboard/*.sh tests/fuzz/*.sh tests/libraries/*.sh tests/upgrade/*.sh host/pgo/* host/dist/*.sh $(addprefix host/benches/,costs.sh defaults.sh deploy.sh languages.sh large.sh peers.sh production.sh ranges.sh strong.sh timers.sh valkey.sh wallet.sh))

# The pure core compiles for a target that has no operating system: it cannot do I/O.
check-pure: target/.wasm-targets
	@echo "== the pure core, without an operating system"
	@$(CARGO) check --locked --release -p vnode-ring --target $(PURE)

unit: guests
	@echo "== tests of each crate"
	@$(CARGO) test $(TESTED)

# Deterministic simulation of whole clusters in one process. SIM_SEEDS=1000 runs more seeds.
simulate: conformance-guests
	@echo "== simulation of control planes, and of whole nodes and their clients, with faults"
	@$(CARGO) test $(NODES) --features sim --test sim

# Simulates a cluster of SCALE_NODES, and prints its traffic, connections and times.
scale: guests
	@SCALE_NODES=$${SCALE_NODES:-100} $(CARGO) test $(NODES) --features sim --test sim -- --nocapture scale::

conformance-guests: guests
	@echo "== guests in Python, JavaScript and TypeScript"
	@tests/conformance/build-guests.sh

sdks: conformance-guests
	@echo "== lints and native tests in Python and TypeScript"
	@tests/check-sdks.sh
	@tests/dashboard/lint.sh

# The host with failpoints.
faults: host
	@echo "== host-faults"
	@$(CARGO) build --locked --release --workspace --bin host-faults

# The binaries that process tests start, in target/tested/release.
nodes: guests
	@echo "== host and host-faults for tests"
	@$(CARGO) build $(NODES) --bins

tools:
	@tests/install-tools.sh

# Runs the process tests whose names contain FILTER.
quick: nodes conformance-guests
	$(if $(FILTER),,$(error name a test, for example: make quick FILTER=kv::))
	@TEST_PATIENCE=$${TEST_PATIENCE:-60} $(PROCESS_TESTS) -- $(FILTER)

# Smoke-tests the optimised binary, which `make test` does not build.
release-check: build tools
	@echo "== smoke tests of target/release/host"
	@HOST_BINARY=$(CURDIR)/target/release/host $(PROCESS_TESTS) -- kv:: counter:: durability:: tools:: tutorials::

# Rolls a cluster of the last release to this tree. RELEASED_HOST names a binary of that release.
upgrade-test: nodes
	@echo "== rolling upgrade from the last release"
	@tests/upgrade/released-host.sh
	@$(PROCESS_TESTS) -- --include-ignored replication::upgrade:: released::

# Django, Flask, Express, huey and Celery against the redis guest, while a node is killed, and
# the cluster clients of redis-py and ioredis.
libraries: nodes
	@echo "== real libraries on the redis guest"
	@tests/libraries/install.sh
	@$(PROCESS_TESTS) -- --ignored --nocapture redis::libraries:: slots::

# Backups in S3, against SeaweedFS, which needs micromamba. `make soak` includes it.
.PHONY: s3-test
s3-test: nodes
	@echo "== backups in S3"
	@$(PROCESS_TESTS) -- --ignored backup::s3::

# The long runs: more seeds, longer fault schedules, and the tests marked `#[ignore = "soak"]`.
soak: nodes conformance-guests tools
	@SIM_SEEDS=$${SIM_SEEDS:-6} $(MAKE) --no-print-directory simulate
	@SIM_SEEDS=$${STRONG_SEEDS:-1000} $(CARGO) test $(NODES) --features sim --test sim -- strong::whatever
	@NEMESIS_SECONDS=$${NEMESIS_SECONDS:-60} $(PROCESS_TESTS) -- nemesis::
	@NEMESIS_SECONDS=$${NEMESIS_SECONDS:-600} $(PROCESS_TESTS) -- --ignored

# Runs each fuzz target, or those in TARGETS, for FUZZ_SECONDS (default 600).
fuzz:
	@tests/fuzz/run.sh $(TARGETS)

# `sync` flushes the compilers' output first, which would otherwise stall the nodes' writes.
integration: nodes conformance-guests tools
	@echo "== tests of whole nodes"
	@sync
	@$(PROCESS_TESTS)

docs:
	@echo "== documentation"
	@RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" $(CARGO) doc --locked --release --no-deps --workspace --document-private-items

bench: guests target/dist/host
	@$(CARGO) bench --locked --workspace --bench micro
	@$(CARGO) bench --locked --workspace --bench micro -- tax
	@$(CARGO) bench --locked --workspace --bench micro -- moves
	@host/benches/start.sh
	@host/benches/redis.sh
	@host/benches/wallet.sh

# Builds target/dist/host with a freshly trained profile, even if no source has changed.
pgo: guests
	@host/pgo/build.sh

target/dist/host: $(SOURCES) | guests
	@host/pgo/build.sh

# A tarball and a Debian package of the optimised binary, in target/dist.
dist: target/dist/host
	@host/dist/package.sh target/dist/host target/dist

# Installs both packages in a temporary directory and runs them.
dist-check: dist
	@tests/check-install.sh packages target/dist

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
