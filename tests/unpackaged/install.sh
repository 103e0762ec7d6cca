#!/usr/bin/env bash
# Installs each program with `cargo install --git` from this repository's last commit, outside the checkout.
# Fails unless each one starts, trimtab-bench passes `suite quick`, and trimtabd makes LAMMPS faster in the README's demo.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/../..")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

# The scenario uses the programs that are beside it. With these targets, cargo reuses what it has built for the tests.
cd "$repository"
cargo build --locked --workspace --exclude trimtab-bench --bin trimtab-scenario --example sample_cost
install -D -t "$work/bin" "${CARGO_TARGET_DIR:-target}/debug/trimtab-scenario"

cd "$work"
for package in trimtabd trimtab-lab trimtab-vc trimtab-bench; do
  MPICC=mpicc.openmpi cargo install --locked --debug --root . --target-dir target --git "file://$repository" $package
done
for program in trimtabd trimtabctl trimtab-lab trimtab-vc trimtab-vcd trimtab-bench; do
  bin/$program --version
done
mpirun.openmpi --allow-run-as-root --oversubscribe -n 2 bin/trimtab-bench suite quick
bin/trimtab-scenario demo --scenario apps --report report.html
