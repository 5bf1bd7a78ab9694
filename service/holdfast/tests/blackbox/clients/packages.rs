//! The clients as packages: their installation, the examples of the manual, and their own tests.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use holdfast_tests::harness::{AccessMode, Binary, Cluster, Scratch, Security, in_checkout};
use tokio::process::Command;

use super::{run, tool, typescript};

/// Each Go example is the body of one function.
const GO_PROGRAM: &str = r#"package main

import ("context"; "errors"; "fmt"; "log"; "os"; "time"; holdfast "holdfast.dev/client")

var ctx, endpoints = context.Background(), os.Args[1:]
var client, _ = holdfast.FromEnvironment()

func writeReport(ctx context.Context, lock *holdfast.Lock) error {
	fmt.Println("held:", lock.Token() > 0)
	return ctx.Err()
}

func main() {
	for i, example := range []func() error{EXAMPLES} {
		if err := example(); err != nil {
			log.Fatal("example ", i, ": ", err)
		}
	}
}
"#;

/// The folders with today's guides, and with the examples of the previous release's.
pub(super) const MANUALS: [&str; 2] = ["docs/guides", "tests/fixtures/4d293e7d/examples"];

/// Returns the code blocks of a page in this language.
fn examples(manual: &str, page: &str, language: &str) -> Result<Vec<String>> {
    let page = std::fs::read_to_string(in_checkout(manual).join(page))?;
    let blocks = page.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    Ok(blocks.map(str::to_owned).collect())
}

/// A directory outside the checkout, with the credentials that the examples use and a pod's volume.
struct Project {
    scratch: Scratch,
    endpoint: String,
    _cluster: Cluster,
}

impl Project {
    async fn new() -> Result<Self> {
        let cluster = Cluster::start_secure(1, AccessMode::Enforced).await?;
        let scratch = Scratch::new()?;
        let endpoint = cluster.nodes()[0].api_url();
        let token = cluster.token_with_role("ci", "user", None).await?;
        for (name, text) in [("endpoint", &endpoint), ("token", &token), ("ci.token", &token)] {
            std::fs::write(scratch.path().join(name), text)?;
        }
        std::fs::copy(cluster.security().ca_file(), scratch.path().join("ca.crt"))?;
        Ok(Self { scratch, endpoint, _cluster: cluster })
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.scratch.path().join(name);
        std::fs::create_dir_all(path.parent().context("it is in the project")?)?;
        Ok(std::fs::write(path, text)?)
    }

    /// Runs a shell script, which must succeed. It can call `holdfast`.
    async fn sh(&self, script: &str) -> Result<String> {
        let dir = self.scratch.path();
        let script = format!("holdfast() {{ \"$BINARY\" \"$@\"; }}\n{script}");
        let mut command = tool("sh");
        command.args(["-euc", &script]).current_dir(dir).env("HOLDFAST_POD_DIR", dir);
        run(command.env("CHECKOUT", in_checkout("")).env("BINARY", Binary::locate()?.path().canonicalize()?))
            .await
    }
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_python_client_installs_from_a_wheel_and_from_git_and_runs_the_examples() -> Result<()> {
    try_join_all(MANUALS.map(python_examples)).await.map(drop)
}

async fn python_examples(manual: &str) -> Result<()> {
    let project = Project::new().await?;
    let examples = examples(manual, "clients.md", "python")?;
    let first = examples.first().context("there is an example")?;
    ensure!(first.lines().count() <= 5 && first.contains(".lock("), "{first}");
    project.write("first.py", first)?;
    project
        .write("examples.py", &examples.join("\n").replace("https://127.0.0.1:7700", &project.endpoint))?;
    // The repository is a copy, so that uncommitted changes count.
    let install = r#"
        mkdir -p repository/clients
        cp -r "$CHECKOUT/clients/python" repository/clients
        export GIT_CONFIG_GLOBAL=/dev/null
        (cd repository && git init -q && git add . && git -c user.name=test -c user.email=test@example.org commit -qm test)
        pip wheel -q --no-deps --no-build-isolation repository/clients/python
        python -m venv --without-pip from-wheel from-git
        pip --python from-wheel install -q --no-compile holdfast_client-*.whl
        pip --python from-git install -q --no-compile "git+file://$PWD/repository#subdirectory=clients/python"
        rm -rf repository
        test -f from-wheel/lib/*/site-packages/holdfast/py.typed"#;
    project.sh(install).await?;
    assert_eq!(project.sh("from-git/bin/python first.py; holdfast config get report/status").await?, "ready");
    let printed = project.sh("from-wheel/bin/python examples.py").await?;
    assert_eq!(printed, "leader: 10.0.0.7:8080\nput blog/theme\ndelete blog/theme\nsent\n");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_go_module_outside_the_checkout_runs_the_examples() -> Result<()> {
    try_join_all(MANUALS.map(go_examples)).await.map(drop)
}

async fn go_examples(manual: &str) -> Result<()> {
    let project = Project::new().await?;
    let go = examples(manual, "clients.md", "go")?;
    ensure!(
        go.first().is_some_and(|first| first.lines().count() <= 5 && first.contains(".WithLock(")),
        "{go:?}"
    );
    let functions: Vec<String> =
        go.iter().map(|example| format!("func() error {{\n{example}}},\n")).collect();
    project.write("main.go", &GO_PROGRAM.replace("EXAMPLES", &functions.concat()))?;
    let script = r#"
        go mod init example
        go mod edit -replace "holdfast.dev/client=$CHECKOUT/clients/go"
        go get holdfast.dev/client
        go run . "$(cat endpoint)""#;
    assert_eq!(
        project.sh(script).await?,
        "held: true\nleader: 10.0.0.7:8080\ntheme set: true\nblog/theme forest\nready\n"
    );
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn a_shell_holds_a_lock_across_steps_as_in_the_examples() -> Result<()> {
    try_join_all(MANUALS.map(shell_example)).await.map(drop)
}

async fn shell_example(manual: &str) -> Result<()> {
    let project = Project::new().await?;
    let steps =
        examples(manual, "locks.md", "sh")?.into_iter().find(|example| example.contains("lock acquire"));
    let steps = steps.context("there is an example of `lock acquire`")?.replace("./deploy", "echo deploy");
    let printed = project.sh(&steps).await?;
    ensure!(printed.starts_with("renewed lock deploy for 15m0s\ndeploy --fencing-token "), "{printed}");
    ensure!(printed.ends_with(" is released\n"), "{printed}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_packed_typescript_client_runs_in_an_empty_project_on_the_oldest_and_the_newest_node()
-> Result<()> {
    for manual in MANUALS {
        typescript_examples(manual).await.context(manual)?;
    }
    Ok(())
}

async fn typescript_examples(manual: &str) -> Result<()> {
    let examples = examples(manual, "typescript.md", "ts")?;
    let first = examples.first().context("there is an example")?;
    ensure!(first.lines().count() <= 6 && first.contains(".withLock("), "{first}");
    // The compiler must turn `await using` into plain JavaScript, and need no types of Node.
    let options =
        r#"{"compilerOptions": {"strict": true, "target": "es2022", "module": "node16", "types": []}}"#;
    let required = r#"import holdfast = require("holdfast-client");
        void new holdfast.Client().withLock("nightly", ({ token }) => console.log("held:", token > 0));"#;
    for node in run(&mut typescript(&["--nodes"])).await?.lines() {
        let project = Project::new().await?;
        project.write("package.json", "{}")?;
        project.write("tsconfig.json", options)?;
        project.write("first.mjs", first)?;
        project.write("examples.mts", &examples.join("\n"))?;
        project.write("required.cts", required)?;
        let script = format!(
            r#""$CHECKOUT/.ci/pack-clients" packed
            test -f packed/holdfast_client-*-py3-none-any.whl
            tools="$CHECKOUT/.ci/tools/get-typescript-client"
            "$tools" npm install --silent --cache "$PWD/npm" --prefix "$PWD" "$PWD"/packed/holdfast-client-*.tgz
            "$tools" node node_modules/typescript/bin/tsc --project "$PWD" >&2
            ls node_modules
            '{node}' first.mjs
            holdfast config get report/status
            '{node}' required.cjs
            '{node}' examples.mjs"#
        );
        let expected = "holdfast-client\nreadyheld: true\nleader: 10.0.0.7:8080\nput blog/theme\ndelete blog/theme\nport 8080\n";
        assert_eq!(project.sh(&script).await?, expected, "{node}");
    }
    Ok(())
}

/// Each example is a complete test file. The project's pod directory leads to another cluster, which the helpers must ignore.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_examples_of_the_testing_guide_pass() -> Result<()> {
    for manual in MANUALS {
        testing_examples(manual).await.context(manual)?;
    }
    Ok(())
}

async fn testing_examples(manual: &str) -> Result<()> {
    let project = Project::new().await?;
    for (language, file) in
        [("python", "test_example_N.py"), ("go", "N/example_test.go"), ("ts", "N.test.mjs")]
    {
        let examples = examples(manual, "testing.md", language)?;
        ensure!(!examples.is_empty(), "the page has no `{language}` block");
        for (number, example) in examples.iter().enumerate() {
            project.write(&file.replace('N', &format!("{language}{number}")), example)?;
        }
    }
    project.write("package.json", "{}")?;
    let install = r#"
        "$CHECKOUT/.ci/pack-clients" packed
        pip install -q --no-deps --no-compile --target site packed/holdfast_client-*.whl
        "$CHECKOUT/.ci/tools/get-typescript-client" \
            npm install --silent --cache "$PWD/npm" --prefix "$PWD" "$PWD"/packed/holdfast-client-*.tgz
        go mod init example
        go mod edit -replace "holdfast.dev/client=$CHECKOUT/clients/go"
        go get holdfast.dev/client"#;
    project.sh(install).await?;
    let test = async |command: &str| project.sh(&format!("HOLDFAST_BIN=$BINARY {command}")).await;

    let printed = test("PYTHONPATH=$PWD/site pytest -q -p no:cacheprovider test_example_*.py").await?;
    ensure!(printed.contains(" passed") && !printed.contains("skipped"), "{printed}");
    let printed = test("go test -count=1 -v ./go[0-9]*").await?;
    ensure!(printed.contains("--- PASS") && !printed.contains("--- SKIP"), "{printed}");
    for node in run(&mut typescript(&["--nodes"])).await?.lines() {
        let printed = test(&format!("'{node}' --test --test-reporter=tap *.test.mjs")).await?;
        ensure!(!printed.contains("# pass 0\n") && printed.contains("# skipped 0\n"), "{node}: {printed}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_rust_examples_of_the_previous_release_run() -> Result<()> {
    let program = Binary::built("released-examples")?;
    let program = program.path().display();
    let project = Project::new().await?;
    let open = Cluster::start(1).await?;
    let secured = &project.endpoint;
    let open = open.nodes()[0].addresses().api;
    let name = Security::TLS_NAME;
    let script = format!(
        "'{program}' tls {secured} {name}
        for example in environment connect config lock; do '{program}' $example {open}; done
        mkfifo events
        '{program}' watch {open} >events &
        head -n1 events
        kill $!
        for key in base/port shop/port; do curl -fsS -o /dev/null -X PUT -d 8080 http://{open}/v1/namespaces/default/config/$key; done
        '{program}' live {open}"
    );
    let printed = project.sh(&script).await?;
    let starts =
        ["authenticated as token:ci", "connected to cluster Some", "blue at", "written at", "1 keys at"];
    ensure!(
        printed.lines().zip(starts).filter(|(line, start)| line.starts_with(start)).count() == 5,
        "{printed}"
    );
    ensure!(printed.ends_with("port 8080\n"), "{printed}");
    Ok(())
}

/// Builds the command of a client's own tests, which start their own nodes.
fn suite(program: &str, client: &str, temporary: &Path) -> Result<Command> {
    let mut command = tool(program);
    command.current_dir(in_checkout("clients").join(client)).env("TMPDIR", temporary);
    command.env("HOLDFAST_BIN", Binary::locate()?.path().canonicalize()?);
    Ok(command)
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_python_client_pass() -> Result<()> {
    let scratch = Scratch::new()?;
    let mut pytest = suite("pytest", "python", scratch.path())?;
    pytest.args(["-q", "-p", "no:cacheprovider"]).env("PYTHONPATH", in_checkout("clients/python/src"));
    let printed = run(&mut pytest).await?;
    ensure!(printed.contains(" passed") && !printed.contains("skipped"), "{printed}");
    Ok(())
}

/// Runs the test files of the TypeScript client whose names `grep -E` selects with these arguments.
async fn typescript_suite(node: &str, selection: &str) -> Result<()> {
    let scratch = Scratch::new()?;
    let script = format!("'{node}' --test --test-reporter=tap $(ls tests/*.test.js | grep -E {selection})");
    let mut command = typescript(&["sh", "-c", &script]);
    command.env("TMPDIR", scratch.path()).env("HOLDFAST_BIN", Binary::locate()?.path().canonicalize()?);
    let printed = run(&mut command).await?;
    ensure!(!printed.contains("# pass 0\n") && printed.contains("# skipped 0\n"), "{printed}");
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_quick_tests_of_the_typescript_client_pass() -> Result<()> {
    typescript_suite("node", "-v 'load|recipes|releases'").await
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_slow_tests_of_the_typescript_client_pass() -> Result<()> {
    typescript_suite("node", "'load|recipes|releases'").await
}

/// These depend on the internals of Node's signals and sockets.
#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_typescript_client_sees_a_loss_and_exits_on_the_oldest_and_the_newest_node() -> Result<()> {
    for node in run(&mut typescript(&["--nodes"])).await?.lines() {
        typescript_suite(node, "'loss|process|settings'").await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs an outside program: make test-ecosystem"]
async fn the_tests_of_the_go_client_pass() -> Result<()> {
    let scratch = Scratch::new()?;
    let printed =
        run(suite("go", "go", scratch.path())?.args(["test", "-count=1", "-vet=off", "-v", "./..."])).await?;
    ensure!(printed.contains("--- PASS") && !printed.contains("--- SKIP"), "{printed}");
    Ok(())
}
