//! Checks of the project's structure and style, over the tracked files and the dependency graph.
//!
//! Each check is a function that returns violations, and its module tests it on samples that violate it. The tests in this
//! file run the checks on the repository itself.

mod architecture;
mod bounds;
mod configuration;
mod levels;
mod modules;
mod naming;
mod packages;
mod references;
mod repository;
mod statements;
mod tokens;
mod type_names;
mod vocabulary;

use repository::Repository;

/// Fails with one line per violation.
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

#[test]
fn the_repository_has_files_to_check() {
    let repository = Repository::open();
    assert!(repository.rust_files().count() >= 8, "the list of tracked files is not the repository's");
    assert!(repository.package_graph.packages.len() >= 50, "the dependency graph is not the repository's");
}

/// A check whose path has moved would pass without checking anything.
#[test]
fn every_path_that_a_check_names_exists() {
    let files = &Repository::open().files;
    let paths = architecture::paths()
        .chain(configuration::DECLARED_IN)
        .chain(configuration::READ_IN)
        .chain([levels::DEFINED_IN, levels::EARLIER, levels::STORAGE])
        .chain(naming::EXCEPTIONS.iter().map(|(path, _)| *path))
        .chain(vocabulary::SHIPPED.iter().copied());
    let missing = paths.filter(|path| !files.iter().any(|file| file.path == *path || file.is_in(path)));
    assert_none(&missing.map(|path| format!("{path}: does not exist")).collect::<Vec<_>>());
}

#[test]
fn every_folder_imports_only_what_it_may() {
    assert_none(&architecture::violations(&Repository::open().files));
}

#[test]
fn every_rust_file_is_part_of_a_crate() {
    let repository = Repository::open();
    assert_none(&modules::violations(&repository.files, &repository.crate_roots()));
}

#[test]
fn every_rust_file_has_module_docs() {
    assert_none(&modules::undocumented(&Repository::open().files));
}

#[test]
fn no_file_or_module_has_a_meaningless_name() {
    assert_none(&naming::violations(&Repository::open().files));
}

#[test]
fn each_value_has_its_own_statement() {
    assert_none(&statements::violations(&Repository::open().files));
}

#[test]
fn types_and_constants_have_standard_names() {
    assert_none(&type_names::violations(&Repository::open().files));
}

#[test]
fn every_configuration_field_is_read_outside_its_own_file() {
    assert_none(&configuration::unread_fields(&Repository::open().files));
}

#[test]
fn the_limits_page_matches_the_source() {
    assert_none(&bounds::violations(&Repository::open().files));
}

#[test]
fn only_the_rules_for_old_logs_know_a_level_below_the_floor() {
    assert_none(&levels::violations(&Repository::open().files));
}

#[test]
fn no_reference_leads_out_of_the_repository() {
    assert_none(&references::violations(&Repository::open().files, references::PRIVATE_NAMES));
}

#[test]
fn user_facing_text_uses_standard_terms() {
    assert_none(&vocabulary::violations(&Repository::open().files));
}

#[test]
fn the_packages_of_the_workspace_depend_in_one_direction() {
    assert_none(&packages::wrong_direction(&Repository::open().package_graph));
}

#[test]
fn storage_consensus_and_http_libraries_stay_in_their_layers() {
    assert_none(&packages::crossed_boundaries(&Repository::open().package_graph));
}

#[test]
fn a_test_that_stops_all_others_gives_its_reason() {
    let config = Repository::open().files.iter().find(|file| file.path == ".config/nextest.toml").unwrap();
    let section = config
        .text
        .split(
            "

",
        )
        .find(|section| section.contains("num-test-threads"))
        .unwrap();
    for (above, line) in section.lines().zip(section.lines().skip(1)) {
        assert!(!line.contains("::") || above.contains("# "), "no comment above {line}");
    }
}

/// Otherwise `cargo test` would compile again what `make run` has compiled. `tests/features` is the place to mend that.
#[test]
fn tests_enable_no_feature_that_a_plain_build_lacks() {
    let tested = repository::features(&["--workspace"]);
    let built = repository::features(&["--edges=no-dev"]);
    assert!(built.len() >= 50, "{built:?}");
    assert_none(&built.difference(&tested).cloned().collect::<Vec<_>>());
}

#[test]
fn the_lock_file_is_tracked() {
    assert!(
        Repository::open().files.iter().any(|file| file.path == "Cargo.lock"),
        "Cargo.lock is not tracked"
    );
}
