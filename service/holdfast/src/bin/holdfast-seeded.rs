//! `holdfast` with the known bug that `HOLDFAST_SEEDED_BUG` names, for the tests that show that the checkers can fail.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if let Some(name) = std::env::var("HOLDFAST_SEEDED_BUG").ok().filter(|name| !name.is_empty()) {
        holdfast::choose_seeded_bug(&name);
    }
    holdfast::cli::run()
}
