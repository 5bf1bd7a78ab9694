//! The binary `holdfast`: everything is in the library.

use std::process::ExitCode;

/// A node allocates for every request, entry and row, on all its threads. The system allocator would take a
/// quarter of its CPU time.
#[cfg(feature = "server")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdfast_runtime::version::set_commit(
        option_env!("HOLDFAST_COMMIT").or(option_env!("HOLDFAST_GIT_HEAD")),
    );
    holdfast::cli::run()
}
