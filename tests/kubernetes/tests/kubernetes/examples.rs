//! The Kubernetes examples of the README and the docs, read from those files and run as written.

use std::fs;

use anyhow::{Context, Result, ensure};
use holdfast_tests::harness::Scratch;
use serde_json::{Value, json};

use crate::helm_release::repository;
use crate::kube::Kube;
use crate::program::run;

/// A section of a page: the file and the heading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Section(&'static str, &'static str);

const GUIDE: &str = "docs/guides/kubernetes.md";
pub(crate) const README: Section = Section("README.md", "On Kubernetes");
pub(crate) const INSTALL: Section = Section(GUIDE, "Install the operator");
pub(crate) const CREATE: Section = Section(GUIDE, "Create a cluster");
pub(crate) const TENANTS: Section = Section(GUIDE, "Tenants");
pub(crate) const GRANT: Section = Section(GUIDE, "Grant access");
pub(crate) const CHANGE: Section = Section(GUIDE, "Change a cluster");
pub(crate) const OBSERVERS: Section = Section(GUIDE, "Observers");
pub(crate) const OVERRIDES: Section = Section("docs/guides/pods.md", "Override the pod spec");
pub(crate) const PLUGIN: Section = Section(GUIDE, "The kubectl plugin");
pub(crate) const FORWARD: Section = Section(GUIDE, "Connect through a port-forward");
pub(crate) const CONFIG: Section = Section(GUIDE, "Configuration from Git");
pub(crate) const DELETE: Section = Section(GUIDE, "Delete a cluster");
pub(crate) const UNINSTALL: Section = Section(GUIDE, "Uninstall");
pub(crate) const FINALIZERS: Section = Section(GUIDE, "Finalizers without the operator");
pub(crate) const BACKUP: Section = Section("docs/guides/backup.md", "On Kubernetes");
pub(crate) const SIDECAR: Section = Section("docs/guides/delivering-config.md", "Init container and sidecar");
pub(crate) const RELEASES: Section = Section("docs/guides/releases.md", "On Kubernetes");
pub(crate) const SCHEDULE: Section = Section("docs/guides/backup.md", "Scheduled backups");
pub(crate) const RECOVER: Section = Section("docs/guides/backup.md", "Restore from a bucket");
pub(crate) const ENCRYPTION: Section = Section("docs/guides/encryption.md", "On Kubernetes");
pub(crate) const LOST_QUORUM: Section = Section("docs/guides/recovery.md", "A quorum, on Kubernetes");
pub(crate) const STANDBY: Section = Section("docs/guides/standby.md", "Follow on Kubernetes");
pub(crate) const SWITCH: Section = Section("docs/guides/standby.md", "Switch on Kubernetes");
pub(crate) const RESTART_ALL: Section = Section("docs/guides/upgrading.md", "From 0.3.0 or earlier");
const CREDENTIALS: &str = "docs/guides/client-credentials.md";
pub(crate) const APIS: Section = Section(CREDENTIALS, "Prepare the cluster");
pub(crate) const CERTIFICATE: Section = Section(CREDENTIALS, "A certificate");
pub(crate) const PASSWORD: Section = Section(CREDENTIALS, "A password");
pub(crate) const TOKEN: Section = Section("docs/guides/security.md", "On Kubernetes");

/// Commands that provide Kubernetes, the image, the plugin and namespaces. `.ci/run-e2e` and the suites do that instead.
const SETUP: [&str; 4] = ["kind ", "make image", "install -D ", "kubectl create namespace "];

impl Section {
    /// The code block of its page that contains this text.
    pub(crate) fn block_with(self, text: &str) -> Result<String> {
        let page = fs::read_to_string(repository(self.0))?;
        let block = page.split("```").skip(1).step_by(2).find(|block| block.contains(text));
        Ok(block
            .and_then(|block| block.split_once('\n'))
            .with_context(|| format!("no block has {text}"))?
            .1
            .to_owned())
    }

    /// A shell script for each example, in order.
    pub(crate) fn scripts(self) -> Result<Vec<String>> {
        let Self(file, heading) = self;
        let page = fs::read_to_string(repository(file)).with_context(|| format!("read {file}"))?;
        let own = examples(&page).into_iter().filter(|example| example.heading == heading);
        let scripts: Vec<String> = own.map(|example| example.script).collect();
        ensure!(!scripts.is_empty(), "{file} has no example under {heading:?}");
        Ok(scripts)
    }
}

#[derive(Debug)]
struct Example<'a> {
    heading: &'a str,
    script: String,
}

/// The shell blocks of a page, its manifests, and the complete kubectl and helm commands in its text. A manifest is saved
/// if the text says so, and applied otherwise.
fn examples(page: &str) -> Vec<Example<'_>> {
    let mut found = Vec::new();
    let mut heading = "";
    let mut parts = page.split("```");
    while let Some(text) = parts.next() {
        for line in text.lines() {
            if line.starts_with('#') {
                heading = line.trim_start_matches(['#', ' ']);
            }
            let spans = line.split('`').skip(1).step_by(2);
            let commands = spans.filter(|span| {
                matches!(span.split(' ').collect::<Vec<_>>()[..], ["kubectl" | "helm", _, _, ..])
            });
            found.extend(commands.map(|command| Example { heading, script: command.to_owned() }));
        }
        let saved_as = text.rsplit_once("Save this as `").and_then(|(_, rest)| rest.split('`').next());
        let script = match (parts.next().and_then(|block| block.split_once('\n')), saved_as) {
            (Some(("sh", block)), _) => {
                let lines = block.lines().filter(|line| !SETUP.iter().any(|setup| line.starts_with(setup)));
                lines.collect::<Vec<_>>().join("\n")
            }
            (Some(("yaml", block)), Some(file)) => format!("cat >{file} <<'END'\n{block}END"),
            (Some(("yaml", block)), None) if block.starts_with("apiVersion:") => {
                format!("kubectl apply -f - <<'END'\n{block}END")
            }
            _ => continue,
        };
        found.push(Example { heading, script });
    }
    found
}

/// A user's shell: its folder has the chart, and its default namespace is that of a suite.
#[derive(Debug)]
pub(crate) struct UserShell {
    folder: Scratch,
}

impl UserShell {
    pub(crate) async fn open(kube: &Kube) -> Result<Self> {
        let folder = Scratch::new()?;
        std::os::unix::fs::symlink(repository("helm"), folder.path().join("helm"))?;
        let config: Value = kube.json(&["config", "view", "--minify", "-o", "json"]).await?;
        let mut context = config["contexts"][0].clone();
        context["context"]["namespace"] = json!(kube.namespace());
        let overlay = json!({ "apiVersion": "v1", "kind": "Config", "current-context": context["name"], "contexts": [context] });
        fs::write(folder.path().join("context"), overlay.to_string())?;
        Ok(Self { folder })
    }

    /// Runs a script, every command of which must succeed, and returns its output.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        let folder = self.folder.path().to_str().context("the folder has a path in UTF-8")?;
        // Of several files with the same context, the first one wins.
        let script = format!("cd \"$0\"; export KUBECONFIG=\"$0/context:$KUBECONFIG\"\n{script}");
        run("bash", &["-euo", "pipefail", "-c", &script, folder], "").await?.text()
    }
}

/// Runs all examples of a section in a new shell, and returns their output.
pub(crate) async fn follow(kube: &Kube, section: Section) -> Result<String> {
    UserShell::open(kube).await?.run(&section.scripts()?.join("\n")).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_become_scripts_in_the_order_of_the_page() {
        let page = "# A\nSave this as `a.yaml`:\n```yaml\napiVersion: v1\n```\n```sh\nmake image\n# B\nls\n```\n\
                    ## C\n`helm upgrade`, `kubectl get pods`\n```text\nno\n```\n```yaml\napiVersion: v2\n```\n";
        let found = examples(page);
        let found: Vec<_> = found.iter().map(|example| (example.heading, example.script.as_str())).collect();
        let expected = [
            ("A", "cat >a.yaml <<'END'\napiVersion: v1\nEND"),
            ("A", "# B\nls"),
            ("C", "kubectl get pods"),
            ("C", "kubectl apply -f - <<'END'\napiVersion: v2\nEND"),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn every_section_with_a_kubernetes_example_is_known_to_the_suites() {
        let run = [
            README,
            INSTALL,
            CREATE,
            TENANTS,
            GRANT,
            CHANGE,
            PLUGIN,
            CONFIG,
            DELETE,
            UNINSTALL,
            FINALIZERS,
            BACKUP,
            TOKEN,
            OBSERVERS,
            OVERRIDES,
            SIDECAR,
            SCHEDULE,
            RECOVER,
            FORWARD,
            RELEASES,
            APIS,
            CERTIFICATE,
            PASSWORD,
            ENCRYPTION,
            LOST_QUORUM,
            STANDBY,
            SWITCH,
            RESTART_ALL,
        ];
        assert!(run.iter().all(|section| section.scripts().is_ok()));
        // Its commands need a registry.
        let not_run = Section("docs/guides/install.md", "Release archive, image and chart");
        let summary = fs::read_to_string(repository("docs/SUMMARY.md")).unwrap();
        let docs = summary
            .lines()
            .filter_map(|line| Some(format!("docs/{}", line.strip_suffix(')')?.rsplit_once('(')?.1)));
        for file in docs.chain([README.0.to_owned()]) {
            let page = fs::read_to_string(repository(&file)).unwrap();
            for Example { heading, script } in examples(&page) {
                let is_block = page.contains(&format!("\n{script}\n")) || script.contains('\n');
                let needs_kubernetes = is_block && (script.contains("kubectl ") || script.contains("helm "));
                let is_known =
                    run.iter().chain([&not_run]).any(|known| known.0 == file && known.1 == heading);
                assert!(is_known || !needs_kubernetes, "no suite runs {heading:?} of {file}:\n{script}");
            }
        }
    }
}
