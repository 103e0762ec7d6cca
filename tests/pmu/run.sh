#!/usr/bin/env bash
# Boots trimtab-pmu on an emulated Arm host that has a PMU and KVM. Exits with 1 if a check fails, and with 2 if it cannot test.
# shellcheck source=portable/environments.sh
. "$(dirname "$0")/../../portable/environments.sh"
trap 'exit 2' ERR

cargo xtask setup --yes cross
triple=aarch64-unknown-linux-gnu dir=$target/pmu
rust_for_arm64
if [ ! -f "$dir/vmlinuz" ]; then
  unpack_arm64 linux-image-cloud-arm64 "$dir/kernel"
  mv "$dir"/kernel/boot/vmlinuz-* "$dir/vmlinuz"
  rm -rf "$dir/kernel"
fi

export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS=-Ctarget-feature=+crt-static
cargo build --locked --ignore-rust-version --target $triple --target-dir "$dir" -p trimtab-pmu
echo trimtab-pmu | cpio --quiet --create --format=newc --directory="$dir/$triple/debug" > "$dir/initrd"

# qemu counts instructions only with -icount, which also makes the counts independent of this machine's speed.
timeout --foreground 30m qemu-system-aarch64 -M virt,virtualization=on,gic-version=3 -cpu neoverse-n1 -icount shift=2,sleep=off -m 512 \
  -nodefaults -display none -serial stdio -no-reboot -kernel "$dir/vmlinuz" -initrd "$dir/initrd" \
  -append 'console=ttyAMA0 quiet panic=-1 rdinit=/trimtab-pmu' < /dev/null | tee "$dir/console"
grep -q '^The host is ready' "$dir/console"
grep -q '^All checks have passed' "$dir/console" || exit 1
