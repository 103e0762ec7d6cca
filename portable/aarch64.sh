#!/usr/bin/env bash
# Builds trimtab-bench for aarch64, and verifies its NEON kernels under qemu-user. Exits with 1 if one of them fails.
# shellcheck source=portable/environments.sh
. "$(dirname "$0")/environments.sh"
trap 'exit 2' ERR

cargo xtask setup --yes cross
triple=aarch64-unknown-linux-gnu root=$work/arm64
rust_for_arm64
if [ ! -d "$root" ]; then
  unpack_arm64 libmpich12 "$root.new"
  [ -e "$root.new/lib" ] || ln -s usr/lib "$root.new/lib"
  mkdir "$root.new/link"
  ln -s ../usr/lib/aarch64-linux-gnu/libmpich.so.12 "$root.new/link/libmpich.so"
  mv "$root.new" "$root"
fi

# The two architectures have the same sizes of all types that trimtab-bench passes to MPI, so this system's headers will do.
pkg_config "$work/arm64.pc" "$(pkg-config --cflags-only-I mpich)" "-L'$root/link' -lmpich"
export MPI_PKG_CONFIG=$work/arm64.pc PKG_CONFIG_ALLOW_CROSS=1 BINDGEN_EXTRA_CLANG_ARGS=--sysroot=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS=-Clink-arg=-Wl,--allow-shlib-undefined
cargo build --locked --ignore-rust-version --target $triple --target-dir "$work/for-arm64" -p trimtab-bench

# Odd sizes reach the edges of the tiles. qemu-user lacks the system calls of UCX's other transports.
UCX_TLS=self,posix timeout 30m mpirun.mpich -n 2 qemu-aarch64-static -L "$root" "$work/for-arm64/$triple/debug/trimtab-bench" \
  run dgemm hpl hpcg fft ptrans stream stream-tuned random-access npb-{ep,cg,is,mg,ft,bt,sp,lu} --size 1MiB --variant single,mpi \
  --param dgemm.n=211 --param hpl.n=403 --param hpl.nb=100 --json "$work/arm64.json" || exit 1
grep -qi '"neon"' "$work/arm64.json" || exit 1
