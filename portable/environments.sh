# shellcheck shell=bash
# What the scripts beside this one and tests/pmu/run.sh share: their directories, and environments from conda-forge.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/portable

command -v micromamba > /dev/null || {
  echo 'error: micromamba is missing; it fetches the C library of RHEL 8, the MPI libraries and Rust for aarch64' >&2
  exit 2
}

# Arguments: NAME PACKAGE...
# Makes $work/NAME, unless it was made from the same packages.
environment() {
  local prefix=$work/${1:?}
  [ "$(cat "$prefix/made-from" 2> /dev/null)" != "$*" ] || return 0
  rm -rf "$prefix"
  micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "${@:2}" >&2 || {
    echo "error: micromamba cannot install ${*:2}" >&2
    exit 2
  }
  echo "$*" > "$prefix/made-from"
}

# Lets cargo build for aarch64. The compiler may be a release behind, so cargo needs --ignore-rust-version.
rust_for_arm64() {
  if [ ! -d "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu)" ]; then
    environment rust --no-deps rust=1.94 rust-std-{x86_64,aarch64}-unknown-linux-gnu=1.94
    export RUSTC=$work/rust/bin/rustc
  fi
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
}

# Arguments: PACKAGE DIRECTORY
# Replaces the directory with the files of this release's package for arm64, and of those that it depends on.
unpack_arm64() {
  rm -rf "${2:?}"
  mkdir -p "$2"
  mmdebstrap --quiet --variant=extract --arch=arm64 --include="$1" --skip=check/qemu --aptopt='Acquire::Check-Valid-Until "false"' \
    "$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" "$2" || exit 2
}

# Arguments: FILE CFLAGS LIBS
# Writes a file for MPI_PKG_CONFIG, which rsmpi reads.
pkg_config() {
  printf 'Name: mpi\nDescription: MPI\nVersion: 0\nCflags: %s\nLibs: %s\n' "$2" "$3" > "$1"
}
