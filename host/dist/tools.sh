# shellcheck shell=bash
# Installs the tools that build the packages under target/, and puts them on the PATH. Scripts
# source it in the repository's root.

# The oldest C library on which the packages run: that of Debian 10 and RHEL 8.
GLIBC=2.28

install_dist_tools() {
    local venv=$PWD/target/dist-tools
    local wanted=(cargo-zigbuild==0.25.1 wheel==0.48.0 ziglang==0.17.1)
    if [ "$(cat "$venv/installed.txt" 2>/dev/null)" != "${wanted[*]}" ]; then
        echo "== installing ${wanted[*]}"
        python3 -m venv "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check "${wanted[@]}"
        echo "${wanted[*]}" >"$venv/installed.txt"
    fi
    # LLVM's tools must match the compiler's version, and handle binaries of every architecture.
    llvm_tools=$(rustc --print target-libdir)/../bin
    [ -x "$llvm_tools/llvm-profdata" ] || rustup component add llvm-tools
    PATH=$venv/bin:$llvm_tools:$PATH
}

# zig_cargo COMMAND TARGET FLAGS...: runs Cargo on the host's binary, with Zig as the C compiler and
# the linker. Zig has the headers and stubs of old C libraries for every architecture.
zig_cargo() {
    local command=$1 target=$2
    shift 2
    [ -d "$(rustc --print target-libdir --target "$target")" ] || rustup target add "$target"
    [[ $target != *-linux-gnu ]] || target+=.$GLIBC
    cargo-zigbuild "$command" --locked --bin host --target "$target" "$@"
}

install_dist_tools
