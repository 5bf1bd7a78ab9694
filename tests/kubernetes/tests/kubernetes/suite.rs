//! Runs the steps of a suite, reports their times, and dumps its namespaces after a failure.

use std::cell::{Cell, RefCell};
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::LocalBoxFuture;
use holdfast_tests::harness::soak::is_too_slow;

use crate::helm_release::repository;
use crate::kube::Kube;
use crate::program::run;

/// Selects steps by parts of their titles, separated by commas. All steps run if it is unset or empty.
pub(crate) const STEPS_ENV: &str = "HOLDFAST_E2E_STEPS";

/// Steps that share a namespace. The first one that fails ends its suite; other suites still run.
#[derive(Debug)]
pub(crate) struct Suite {
    name: &'static str,
    /// The Kubernetes cluster, with the suite's namespace as the default.
    pub(crate) kube: Kube,
    began: Instant,
    /// Whether any step was selected.
    pub(crate) has_steps: Cell<bool>,
    /// The time bounds that were exceeded.
    exceeded: RefCell<Vec<String>>,
}

impl Suite {
    /// Returns a suite whose namespace has the same name.
    pub(crate) fn new(name: &'static str, kube: &Kube) -> Self {
        Self::within(name, name, kube)
    }

    /// Returns a suite with a namespace of another name.
    pub(crate) fn within(name: &'static str, namespace: &str, kube: &Kube) -> Self {
        let kube = kube.within(namespace);
        let began = Instant::now();
        Self { name, kube, began, has_steps: Cell::default(), exceeded: RefCell::default() }
    }

    /// Prints a line at once: not through `println!`, which the test runner captures.
    pub(crate) fn report(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        // A closed stdout must not change the result.
        let _ = writeln!(std::io::stdout(), "{:>8} {seconds:4} s  {text}", self.name);
    }

    /// Reports a measured time. If it exceeds its bound in the soak, the suite goes on and fails at its end.
    pub(crate) fn bound(&self, what: &str, time: Duration, max: Duration) {
        let verdict = if time <= max { "within" } else { "MORE THAN" };
        let line = format!("{what}: {} ms ({verdict} {max:?})", time.as_millis());
        self.report(&line);
        if is_too_slow(time, max) {
            self.exceeded.borrow_mut().push(line);
        }
    }

    /// Whether the step with this title is to run.
    pub(crate) fn selects(&self, title: &str) -> bool {
        let is_selected =
            std::env::var(STEPS_ENV).unwrap_or_default().split(',').any(|part| title.contains(part));
        self.has_steps.set(self.has_steps.get() || is_selected);
        is_selected
    }

    /// Runs a stage that no other depends on, if `STEPS` selects it.
    pub(crate) fn step<'a>(
        &'a self,
        title: &'a str,
        step: impl Future<Output = Result<()>> + 'a,
    ) -> LocalBoxFuture<'a, Result<()>> {
        if self.selects(title) { self.stage(title, step) } else { Box::pin(async { Ok(()) }) }
    }

    /// Reports a step that this Kubernetes cannot run.
    pub(crate) fn skip(&self, title: &str, needs: &str) {
        self.report(&format!("skipped, because it needs {needs}: {title}"));
    }

    /// Runs a stage regardless of `STEPS`, and reports its result and time.
    pub(crate) fn stage<'a, T: 'a>(
        &'a self,
        title: &'a str,
        stage: impl Future<Output = Result<T>> + 'a,
    ) -> LocalBoxFuture<'a, Result<T>> {
        let stage = Box::pin(stage);
        Box::pin(async move {
            let from = Instant::now();
            let result = stage.await.with_context(|| title.to_owned());
            let verdict = if result.is_ok() { "passed" } else { "FAILED" };
            self.report(&format!("{verdict} in {:.1} s: {title}", from.elapsed().as_secs_f64()));
            result
        })
    }

    /// Runs the suite if it is wanted. After a failure, prints the error and a dump of its namespaces, and returns the suite's name.
    pub(crate) fn run_if<'a>(
        &'a self,
        is_wanted: bool,
        stages: impl Future<Output = Result<()>> + 'a,
    ) -> LocalBoxFuture<'a, Option<&'static str>> {
        let stages = Box::pin(stages);
        Box::pin(async move {
            if !is_wanted {
                return None;
            }
            let result = async {
                self.kube.create_namespace().await?;
                stages.await?;
                let exceeded = self.exceeded.take();
                ensure!(exceeded.is_empty(), "bounds were exceeded: {exceeded:?}");
                Ok(())
            };
            let Err(error) = result.await else {
                self.report("all passed");
                return None;
            };
            self.report(&format!("{error:#}"));
            self.report(&self.dump().await.unwrap_or_else(|error| format!("{error:#}")));
            Some(self.name)
        })
    }

    async fn dump(&self) -> Result<String> {
        let script = repository("tests/kubernetes/local-cluster/dump");
        let own = crate::NAMESPACES.into_iter().filter(|name| name.starts_with(self.kube.namespace()));
        let namespaces = Vec::from_iter(own.chain([crate::tour::SYSTEM]));
        run(script.to_str().context("the script has a path in UTF-8")?, &namespaces, "").await?.text()
    }
}
