//! `trimtab-lab`.

fn main() -> std::process::ExitCode {
    trimtab_lab::main(trimtab_version::version!())
}
