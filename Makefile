# `make run` and `make test` are all that a fresh machine needs: rustup (or cargo with clippy and rustfmt), make and a
# C compiler. Each target says what it does, and is quick when there is nothing to do.

CARGO  ?= cargo
GUESTS := kv ping counter
WASM   := wasm32-wasip2
PURE   := wasm32-unknown-unknown
OUT    := target/guests
# How crates are built whose tests run. It is always the whole workspace: dependencies have the same features then, and are compiled once.
TESTED := --locked --release --workspace --config .cargo/tested.toml
# Tests of whole nodes wait more than they compute: half as many again as there are cores.
WAITING := $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) * 3 / 2)))
# The nodes of process tests get some optimisation: several of them share each core.
CRATES := host vnode $(addprefix vnode-,bench cluster config handoff protocol replica rollout runtime server store wasm)
NODES  := $(TESTED) $(foreach crate,$(CRATES),--config profile.release.package.$(crate).opt-level=1)
PROCESS_TESTS := RUST_TEST_THREADS=$(WAITING) $(CARGO) test $(TESTED) --features nodes --test it --test conformance
RUN    ?= --vnode kv --vnode ping --vnode counter

.PHONY: run build guests host faults test lint check-pure unit simulate conformance-guests integration docs bench pgo clean
.PHONY: nodes tools quick release-check upgrade-test soak

run: build
	@echo "== starting a node with kv, ping and counter (Ctrl-C ends it)"
	@target/release/host $(RUN)

build: guests host
	@echo "== built target/release/host and $(OUT)/*.wasm"

guests: target/.wasm-targets
	@echo "== guests: $(GUESTS)"
	@$(CARGO) build --locked --profile guest --target $(WASM) $(addprefix -p ,$(GUESTS))
	@mkdir -p $(OUT)
	@for guest in $(GUESTS); do \
	  cmp -s target/$(WASM)/guest/$$guest.wasm $(OUT)/$$guest.wasm || cp target/$(WASM)/guest/$$guest.wasm $(OUT)/$$guest.wasm; \
	done

host: guests
	@echo "== host (the first build takes some minutes: it compiles a WebAssembly compiler)"
	@$(CARGO) build --locked --release --workspace --bin host

# Everything that has to hold before a change lands. Cargo compiles for one target at a time, so while it does for one of two the tests
# of the other one run. Whole nodes have the machine to themselves.
test: lint check-pure
	@$(MAKE) --no-print-directory -j2 simulate unit nodes conformance-guests
	@$(MAKE) --no-print-directory integration docs
	@echo "== all good"

lint: guests tools
	@echo "== format and lints"
	@$(CARGO) fmt --all --check
	@$(CARGO) fmt --manifest-path tests/guests/Cargo.toml --all --check
	@$(CARGO) clippy $(TESTED) --all-targets --features nodes -- -D warnings
	@$(CARGO) clippy --locked --profile guest --target $(WASM) $(addprefix -p ,$(GUESTS)) -- -D warnings
	@shellcheck $(wildcard tests/*.sh tests/upgrade/*.sh)

# The pure core compiles for a target that has no operating system: it cannot do I/O.
check-pure: target/.wasm-targets
	@echo "== the pure core, without an operating system"
	@$(CARGO) check --locked --release -p vnode-ring --target $(PURE)

unit: guests
	@echo "== tests of each crate"
	@$(CARGO) test $(TESTED)

# Whole clusters in one process, over a network and a clock that a seed decides; SIM_SEEDS=1000 runs more of them.
simulate: guests
	@echo "== simulation of control planes, and of whole nodes and their clients, with faults"
	@$(CARGO) test $(TESTED) --features sim --test sim

conformance-guests: guests
	@echo "== guests in Python and JavaScript"
	@tests/conformance/build-guests.sh

# The program that ends where a test wants it to.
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

# The long runs: more seeds, longer fault schedules, and the tests marked `#[ignore = "soak"]`.
soak: nodes conformance-guests tools
	@SIM_SEEDS=$${SIM_SEEDS:-6} $(MAKE) --no-print-directory simulate
	@NEMESIS_SECONDS=$${NEMESIS_SECONDS:-60} $(PROCESS_TESTS) -- nemesis::
	@$(PROCESS_TESTS) -- --ignored

# Their disk, too: what compilers have left to be written would keep nodes waiting for seconds.
integration: nodes conformance-guests tools
	@echo "== tests of whole nodes"
	@sync
	@$(PROCESS_TESTS)

docs:
	@echo "== documentation"
	@RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" $(CARGO) doc --locked --release --no-deps --workspace --document-private-items

bench: build
	@$(CARGO) bench --locked --workspace --bench micro
	@$(CARGO) bench --locked --workspace --bench micro -- tax
	@$(CARGO) bench --locked --workspace --bench micro -- moves
	@host/benches/start.sh
	@host/benches/redis.sh

# After a change of dependencies, of the compiler, or of what every command passes through.
pgo: guests
	@echo "== a profile of the program under load, to compile it with"
	@host/pgo/train.sh

# The targets are installed once; the stamp spares asking rustup each time.
target/.wasm-targets:
	@echo "== Rust targets $(WASM) and $(PURE)"
	@rustup target add $(WASM) $(PURE)
	@mkdir -p target && touch $@

clean:
	$(CARGO) clean
