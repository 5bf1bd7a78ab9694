//! Asks git for the commit that `--version` names, unless `HOLDFAST_COMMIT` is set, as in a build without the repository.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut git = std::process::Command::new("git");
    // The last argument fails for a package that only lies within another repository.
    git.args(["rev-parse", "--git-path", "logs/HEAD", "HEAD", "HEAD:./build.rs"]);
    if std::env::var_os("HOLDFAST_COMMIT").is_none()
        && let Some(output) = git.output().ok().filter(|output| output.status.success())
        && let Some((log, commit)) = String::from_utf8_lossy(&output.stdout).split_once('\n')
    {
        println!("cargo::rerun-if-changed={log}\ncargo::rustc-env=HOLDFAST_GIT_HEAD={commit:.12}");
    }
}
