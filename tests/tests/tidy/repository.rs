//! The repository as data: the tracked files with their texts, and the dependency graph.
//!
//! Only this module starts processes (`git`, `cargo`). Neither needs the network once the packages are fetched.

use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One tracked file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceFile {
    /// Relative to the root of the repository, with `/`.
    pub(crate) path: String,
    /// Its text; bytes that are not UTF-8 are replaced.
    pub(crate) text: String,
}

impl SourceFile {
    /// Creates a file from its path and text.
    pub(crate) fn new(path: &str, text: &str) -> Self {
        Self { path: path.to_owned(), text: text.to_owned() }
    }

    /// Whether the file is below `folder`, or is the module file `folder.rs`.
    pub(crate) fn is_in(&self, folder: &str) -> bool {
        self.path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/') || rest == ".rs")
    }

    /// Whether it is a Rust source file.
    pub(crate) fn is_rust(&self) -> bool {
        Path::new(&self.path).extension().is_some_and(|extension| extension == "rs")
    }
}

/// The parts of the output of `cargo metadata` that the checks use.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct PackageGraph {
    /// All packages of the lock file, those of other platforms included.
    pub(crate) packages: Vec<Package>,
    /// The root of the workspace.
    pub(crate) workspace_root: PathBuf,
    resolve: Resolve,
}

/// The dependencies that are in effect, given the enabled features.
#[derive(Debug, Clone, Deserialize)]
struct Resolve {
    nodes: Vec<ResolvedPackage>,
}

/// The id of a package, and the ids of its direct dependencies.
#[derive(Debug, Clone, Deserialize)]
struct ResolvedPackage {
    id: String,
    dependencies: Vec<String>,
}

/// One package of the graph.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Package {
    id: String,
    pub(crate) name: String,
    /// Absent for a package that is read from a path.
    pub(crate) source: Option<String>,
    pub(crate) manifest_path: PathBuf,
    pub(crate) dependencies: Vec<Dependency>,
    pub(crate) targets: Vec<BuildTarget>,
}

/// One line of a `[dependencies]` table.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
}

/// One crate that a package builds.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct BuildTarget {
    pub(crate) src_path: PathBuf,
}

impl PackageGraph {
    /// The packages of this workspace. Path dependencies outside it do not count.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| self.is_member(package))
    }

    /// The names of the direct and indirect dependencies of a package.
    pub(crate) fn transitive_dependencies(&self, package: &Package) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut pending = vec![&package.id];
        while let Some(id) = pending.pop() {
            let nodes = self.resolve.nodes.iter().filter(|node| node.id == *id);
            pending.extend(nodes.flat_map(|node| &node.dependencies).filter(|id| reached.insert(*id)));
        }
        let packages = self.packages.iter().filter(|package| reached.contains(&package.id));
        packages.map(|package| package.name.as_str()).collect()
    }

    /// Whether a package is read from a path inside the workspace.
    pub(crate) fn is_member(&self, package: &Package) -> bool {
        package.source.is_none() && package.manifest_path.starts_with(&self.workspace_root)
    }
}

/// The repository that this test was compiled in.
pub(crate) struct Repository {
    /// The tracked files that exist.
    pub(crate) files: Vec<SourceFile>,
    /// The packages of `Cargo.lock`.
    pub(crate) package_graph: PackageGraph,
}

impl Repository {
    /// Reads the tracked files and the dependency graph, once for all tests.
    pub(crate) fn open() -> &'static Self {
        static OPENED: std::sync::LazyLock<Repository> = std::sync::LazyLock::new(|| {
            let root = &holdfast_tests::harness::in_checkout(".").components().collect::<PathBuf>();
            Repository { files: tracked_files(root), package_graph: package_graph(root) }
        });
        &OPENED
    }

    /// The tracked Rust files.
    pub(crate) fn rust_files(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter().filter(|file| file.is_rust())
    }

    /// The root files of all crates of the workspace, relative to the root of the repository.
    pub(crate) fn crate_roots(&self) -> Vec<String> {
        let graph = &self.package_graph;
        let targets = graph.members().flat_map(|package| &package.targets);
        let root = graph.workspace_root.canonicalize().expect("the workspace exists");
        // Only the folder is resolved, because a build script may be a link.
        let paths = targets.filter_map(|BuildTarget { src_path }| {
            Some(src_path.parent()?.canonicalize().ok()?.join(src_path.file_name()?))
        });
        paths.filter_map(|path| Some(path.strip_prefix(&root).ok()?.to_string_lossy().into_owned())).collect()
    }
}

fn tracked_files(root: &Path) -> Vec<SourceFile> {
    // A clone made by another user is still read: only its file names are taken from git.
    let listing =
        output(Command::new("git").args(["-c", "safe.directory=*", "ls-files", "-z"]).current_dir(root));
    let paths = listing.split('\0').filter(|path| !path.is_empty());
    // A file that is deleted but not yet committed as such is still listed.
    let present = paths.filter(|path| root.join(path).is_file());
    present
        .map(|path| {
            let bytes = std::fs::read(root.join(path)).expect("a tracked file is readable");
            SourceFile::new(path, &String::from_utf8_lossy(&bytes))
        })
        .collect()
}

fn package_graph(root: &Path) -> PackageGraph {
    let cargo = option_env!("CARGO").unwrap_or("cargo");
    // `--locked` also fails when Cargo.lock does not fit the manifests.
    let json =
        output(Command::new(cargo).args(["metadata", "--locked", "--format-version", "1"]).current_dir(root));
    serde_json::from_str(&json).expect("cargo prints its documented format")
}

/// Returns a line for each package that a selection builds, with its features.
pub(crate) fn features(selection: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new(option_env!("CARGO").unwrap_or("cargo"));
    command.args(["tree", "--locked", "--color=never", "--prefix=none", "--format={p} {f}"]).args(selection);
    let tree = output(command.current_dir(&Repository::open().package_graph.workspace_root));
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// The standard output of a command that must succeed.
fn output(command: &mut Command) -> String {
    let result = command.output().unwrap_or_else(|error| panic!("start {command:?}: {error}"));
    let errors = String::from_utf8_lossy(&result.stderr);
    assert!(result.status.success(), "{command:?} failed: {errors}");
    String::from_utf8(result.stdout).expect("git and cargo print UTF-8")
}
