//! The binary `holdfast-operator`, which is also `kubectl-holdfast`. All logic is in the library.

use std::process::ExitCode;

use holdfast_operator::args::{Called, called};

fn main() -> ExitCode {
    holdfast_runtime::version::set_commit(
        option_env!("HOLDFAST_COMMIT").or(option_env!("HOLDFAST_GIT_HEAD")),
    );
    match called(std::env::args_os().collect()) {
        Called::Operator(args) => holdfast_operator::run::main(&args),
        Called::Plugin(arguments) => holdfast_operator::plugin::main(arguments),
        Called::Backup(arguments) => holdfast_operator::backup::take::main(arguments),
    }
}
