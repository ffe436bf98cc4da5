# Helpers for the scripts in this directory. Source this file from the root of the checkout.

export CARGO_INCREMENTAL=0 CARGO_TERM_COLOR=never RUST_BACKTRACE=1 LC_ALL=C.UTF-8
# A sysroot path in RUSTFLAGS must be absolute.
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
tools=$HOME/.cache/interbot-tools
scratch=$(mktemp -d)
# Runs a command with a time limit, and kills it 10 s after asking it to terminate.
limit=(timeout -k 10)

fail() { echo "error: $*" >&2; exit 1; }

# Ends the current step with the exit code that the runner reports as skipped.
skip() { note_skip "$@"; exit 77; }

# Records that a part of the current step was skipped.
note_skip() { echo "SKIP: $*"; echo "$*" >>"$scratch/skipped"; }

# install NAME VERSION [option for cargo install]...: installs a crate into a versioned directory.
# The directory appears atomically, because concurrent runs may share it.
install() {
    local name=$1 version=$2 dir=$tools/$1-$2 level=0
    shift 2
    [ ! -x "$dir/bin/$name" ] || return 0
    mkdir -p "$tools"
    # Tools are built unoptimised to save time, except verifpal, which would then run for an hour.
    [ "$name" != verifpal ] || level=1
    # A separate target directory keeps the steps from waiting for the build lock.
    env -u CARGO_TARGET_DIR -u RUSTFLAGS CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
        CARGO_PROFILE_RELEASE_OPT_LEVEL=$level nice -n 5 cargo install --locked --quiet "$name" --version "$version" "$@" \
        --target-dir "$scratch/tools-target" --root "$dir.new.$$" </dev/null || { rm -rf "$dir.new.$$"; return 1; }
    mv -T "$dir.new.$$" "$dir" 2>/dev/null || rm -rf "$dir.new.$$"
    [ -x "$dir/bin/$name" ]
}

# provide COMMAND PACKAGE: installs the Debian package if the command is missing.
provide() {
    command -v "$1" >/dev/null || {
        [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null || return 1
        { apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$2"; } \
            >"$scratch/apt.log" 2>&1 && command -v "$1" >/dev/null
    }
}

# The toolchain that builds for targets whose standard library is not installed. conda-forge has no
# WebAssembly library for 1.95.
cross_version=1.96.0
cross=$tools/cross-rust-$cross_version

# Installs that toolchain from conda-forge, with the sources of the standard library.
install_cross() {
    [ ! -x "$cross/bin/rustc" ] || return 0
    command -v micromamba >/dev/null || return 1
    mkdir -p "$tools"
    nice -n 5 micromamba create --yes --quiet --no-deps --prefix "$cross.new.$$" --override-channels --channel conda-forge \
        {rust,rust-src,rust-std-x86_64-unknown-linux-gnu,rust-std-wasm32-unknown-unknown}"=$cross_version" </dev/null || return 1
    rm -rf "$cross.new.$$/share"
    mv -T "$cross.new.$$" "$cross" 2>/dev/null || rm -rf "$cross.new.$$"
    "$cross/bin/rustc" --version
}

has_target() { [ -d "$(rustc --print sysroot)/lib/rustlib/$1/lib" ]; }

cxx() { provide c++ g++; }

# Installs what examples/integrations/irc_bot needs to link against OpenSSL.
openssl_headers() {
    provide pkg-config pkg-config || return 1
    # The package contains no command, so `provide` always reports a failure.
    pkg-config --exists openssl || provide libssl-dev libssl-dev || pkg-config --exists openssl
}

# Puts maturin, mypy and ruff on the PATH. They are installed on first use.
python_tools() {
    local requirements=crates/interbot-cli/python/requirements-dev.txt dir
    dir=$tools/python-$(sha256sum <$requirements | cut -c 1-12)
    if [ ! -e "$dir/installed" ]; then
        python3 -m venv --clear "$dir" && "$dir/bin/pip" install --quiet --disable-pip-version-check -r $requirements &&
            touch "$dir/installed" || return 1
    fi
    PATH=$PATH:$dir/bin
}

# Puts actionlint and shellcheck on the PATH. They are installed from conda-forge if necessary.
workflow_linter() {
    PATH=$PATH:$tools/actionlint/bin
    command -v actionlint >/dev/null ||
        micromamba create --quiet --yes --prefix "$tools/actionlint" -c conda-forge actionlint shellcheck
}

fuzz_version=0.13.2
