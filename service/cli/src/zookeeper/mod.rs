//! `holdfast zookeeper import`: copies the tree of a running ZooKeeper.
//!
//! It walks the source twice. The first walk finds what cannot be imported before anything is changed, and the second must
//! see the same znodes.

mod source;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use holdfast_api::config::{Znode, ZnodeImport};
use holdfast_api::query::ReadQuery;
use holdfast_api::text;
use holdfast_runtime::exit::{ExitReason, Fatal};
use holdfast_types::limits::{
    ANY_KEY_BYTES_MAX, ZNODE_ACL_MAX, ZNODE_ID_BYTES_MAX, ZOOKEEPER_FRAME_BYTES_DEFAULT,
    ZOOKEEPER_FRAME_BYTES_MAX,
};
use holdfast_zookeeper_wire::{Acl, Code, ConnectRequest, Op, Request, Response, Stat};
use serde::Serialize;

use self::source::{Client, SourceTls};
use crate::output;
use crate::progress::ProgressLine;
use crate::target::ClientTarget;

/// The time for one response of the source, and for one step in the cluster.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The znodes that are requested at a time.
const ZNODES_PER_READ: usize = 64;
/// The size of one step, in which a znode counts for at least a thousandth.
const STEP_BYTES: usize = 1 << 20;

/// The flags of `holdfast zookeeper`.
#[derive(Debug, Args)]
pub struct ZookeeperArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Copy all persistent znodes of a running ZooKeeper into an unused tree
    ///
    /// Stop the applications first. The namespace is `zookeeper` unless another is given. Until an
    /// import has finished, the tree accepts no sessions, and the import can be run again.
    #[command(after_help = "Examples:
  holdfast zookeeper import zk-0.zk:2181 --dry-run
  holdfast zookeeper import zk-0.zk:2181 --digest-file super.txt
  holdfast zookeeper import zk-0.zk:2281 --source-ca-file ca.crt --source-cert-file tls.crt --source-key-file tls.key")]
    Import(ImportArgs),
}

#[derive(Debug, Args)]
struct ImportArgs {
    /// One server of the source
    #[arg(value_name = "HOST:PORT")]
    source: String,
    #[command(flatten)]
    tls: SourceTls,
    /// File with one `user:password` on each line, which together may read every znode and its ACL
    #[arg(long, value_name = "FILE")]
    digest_file: Option<PathBuf>,
    /// Give every client all permissions on every znode, in place of the source's ACLs
    #[arg(long)]
    open_acls: bool,
    /// Only check that the source can be imported
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    znodes: u64,
    bytes: usize,
    ephemeral_skipped: u64,
    /// The size of the largest znode, with its path and ACL.
    largest_bytes: usize,
    #[serde(skip)]
    hash: DefaultHasher,
}

/// Runs the command.
pub async fn run(
    ZookeeperArgs { command: Command::Import(args) }: ZookeeperArgs,
    target: &ClientTarget,
) -> Result<(), Fatal> {
    let mut source = args.connect().await?;
    let found = args.walk(&mut source, "checked", async |_, _| Ok(())).await?;
    if !args.dry_run {
        Box::pin(args.copy(&mut source, &found, target)).await?;
    }
    drop(args.ask(source.call(Request::new(Op::CloseSession, ""))).await);
    output::result(
        target.output,
        &found,
        |Summary { znodes, bytes, ephemeral_skipped, largest_bytes, .. }| {
            let done = if args.dry_run { "would import" } else { "imported" };
            output::line(&format!(
                "{done} {znodes} znodes with {bytes} bytes of data; ephemeral znodes left out: {ephemeral_skipped}"
            ))?;
            if *largest_bytes > ZOOKEEPER_FRAME_BYTES_DEFAULT {
                output::line(&format!(
                    "the largest has {largest_bytes} bytes; clients can write it again only if --zookeeper-max-request-bytes, which is at most 16 MiB, allows that"
                ))?;
            }
            Ok(())
        },
    )
}

fn changed() -> Fatal {
    Fatal::new(
        ExitReason::Conflict,
        "the source changed during the import; stop its applications, and run the import again",
    )
}

impl ImportArgs {
    async fn ask<T>(&self, request: impl Future<Output = std::io::Result<T>>) -> Result<T, Fatal> {
        let result =
            tokio::time::timeout(TIMEOUT, request).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.map_err(|error| {
            Fatal::new(
                ExitReason::Unavailable,
                format!("cannot read from ZooKeeper at {:?}: {error}", self.source),
            )
        })
    }

    async fn connect(&self) -> Result<Client, Fatal> {
        let usage = |why: &str| Fatal::new(ExitReason::Usage, why);
        if self.source.contains([',', '/']) || !self.source.contains(':') {
            return Err(usage("the source must be one HOST:PORT, without a chroot"));
        }
        let read = |path| text::read(std::fs::File::open(path)?, text::SECRET_BYTES_MAX);
        let digests = self.digest_file.as_ref().map(read).transpose();
        let digests = digests
            .map_err(|error| usage(&format!("cannot read --digest-file: {error}")))?
            .unwrap_or_default();
        let digests: Vec<_> = digests.lines().filter(|line| !line.trim().is_empty()).collect();
        if !digests.iter().all(|line| line.contains(':')) {
            return Err(usage("each line of --digest-file must be user:password"));
        }
        let connecting = self.tls.connect(&self.source, ConnectRequest::new(40_000))?;
        let mut source = self.ask(connecting).await?;
        // Outer spaces may or may not belong to it, and a wrong credential does no harm.
        for digest in digests.into_iter().flat_map(|line| [line, line.trim()]) {
            self.ask(source.run(Request::digest(digest.to_owned()))).await?;
        }
        Ok(source)
    }

    async fn copy(
        &self,
        source: &mut Client,
        expected: &Summary,
        target: &ClientTarget,
    ) -> Result<(), Fatal> {
        let namespace = if target.namespace == "default" { "zookeeper" } else { &target.namespace };
        let client = target.client().with_attempt_timeout(TIMEOUT).with_deadline(TIMEOUT);
        let failed = |error| {
            target.failed(&format!("import into the ZooKeeper tree in namespace {namespace}"), &error)
        };
        // The first step would raise the level of a cluster that has no tree.
        client.get_namespace(namespace, &ReadQuery::default()).await.map_err(failed)?;
        let mut step = ZnodeImport::default();
        let mut bytes = 0;
        step.zxid = source.resume.last_zxid.unsigned_abs();
        step.import = Some(client.import_znodes(namespace, &step).await.map_err(failed)?.value.import);
        let add = async |znode: Znode, size: usize| {
            if step.zxid < znode.mzxid.max(znode.pzxid).unsigned_abs() {
                return Err(changed());
            }
            if bytes + size > STEP_BYTES {
                client.import_znodes(namespace, &step).await.map_err(failed)?;
                step.znodes.clear();
                bytes = 0;
            }
            bytes += size.max(STEP_BYTES / 1_000);
            step.znodes.push(znode);
            Ok(())
        };
        if self.walk(source, "imported", add).await?.hash.finish() != expected.hash.finish() {
            return Err(changed());
        }
        step.last = true;
        client.import_znodes(namespace, &step).await.map(drop).map_err(failed)
    }

    /// Visits the persistent znodes with their sizes, each after its parent.
    async fn walk(
        &self,
        source: &mut Client,
        done: &str,
        mut visit: impl AsyncFnMut(Znode, usize) -> Result<(), Fatal>,
    ) -> Result<Summary, Fatal> {
        let mut summary = Summary::default();
        let mut waiting = vec!["/".to_owned()];
        let mut progress = ProgressLine::on_terminal();
        self.ask(source.run(Request::new(Op::Sync, "/"))).await?;
        while !waiting.is_empty() {
            let paths = waiting.split_off(waiting.len().saturating_sub(ZNODES_PER_READ));
            let reads = paths
                .iter()
                .flat_map(|path| [Op::GetData, Op::GetAcl, Op::GetChildren].map(|op| Request::new(op, path)));
            self.ask(source.send(&reads.collect::<Vec<_>>())).await?;
            for path in paths {
                let responses =
                    async { Ok([source.receive().await?, source.receive().await?, source.receive().await?]) };
                let [node, acl, mut children] = self.ask(responses).await?;
                match node.error.min(acl.error).min(children.error) {
                    Code::OK if node.stat.ephemeral_owner == 0 => {}
                    Code::OK => {
                        summary.ephemeral_skipped += 1;
                        continue;
                    }
                    Code::NO_NODE => return Err(changed()),
                    Code(code) => {
                        let why = format!(
                            "cannot read {path:?} (ZooKeeper error {code}); give credentials with --digest-file or --source-cert-file"
                        );
                        return Err(Fatal::new(ExitReason::Denied, why));
                    }
                }
                children.names.sort_unstable();
                let children =
                    children.names.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/')));
                waiting.extend(children.filter(|child| child != "/zookeeper"));
                (&path, node.stat.mzxid, node.stat.pzxid, node.stat.aversion).hash(&mut summary.hash);
                let bytes = node.data.as_ref().map_or(0, |data| data.len());
                let acl = if self.open_acls { Acl::world(Acl::ALL) } else { acl.acl };
                check(&path, bytes, &acl).map_err(|why| {
                    Fatal::new(ExitReason::Refused, format!("cannot import {path:?}: {why}"))
                })?;
                summary.znodes += 1;
                summary.bytes += bytes;
                let size = bytes + path.len() + Acl::bytes(&acl);
                summary.largest_bytes = summary.largest_bytes.max(size);
                visit(znode(path, node, &acl), size).await?;
            }
            if let Some(progress) = &mut progress {
                progress.update(&format!("{done} {} znodes", summary.znodes), None);
            }
        }
        Ok(summary)
    }
}

fn check(path: &str, bytes: usize, acl: &[Acl]) -> Result<(), String> {
    if path.len() > ANY_KEY_BYTES_MAX || bytes > ZOOKEEPER_FRAME_BYTES_MAX || acl.len() > ZNODE_ACL_MAX {
        return Err(format!(
            "a path has at most {ANY_KEY_BYTES_MAX} bytes, data {ZOOKEEPER_FRAME_BYTES_MAX}, and an ACL {ZNODE_ACL_MAX} entries"
        ));
    }
    acl.iter().try_for_each(|Acl { identity, .. }| match identity {
        it if !it.is_valid() || it.id.len() > ZNODE_ID_BYTES_MAX => {
            Err(format!("its ACL has an unsupported entry of the scheme {:?}; change it, or use --open-acls", it.scheme))
        }
        it if it.scheme == "digest" && it.id.ends_with(":x") => {
            Err("ZooKeeper hides the digests of its ACL; give credentials with the ADMIN permission in --digest-file, or use --open-acls".to_owned())
        }
        _ => Ok(()),
    })
}

fn znode(path: String, Response { data, stat, .. }: Response, acl: &[Acl]) -> Znode {
    let mut it = Znode::default();
    it.replace_data(data.map(Vec::from));
    it.path = path;
    it.acl = acl
        .iter()
        .map(|Acl { permissions, identity }| format!("{permissions}:{}:{}", identity.scheme, identity.id))
        .collect();
    Stat { czxid: it.czxid, mzxid: it.mzxid, pzxid: it.pzxid, ctime: it.ctime, mtime: it.mtime, .. } = stat;
    Stat {
        version: it.version,
        cversion: it.cversion,
        aversion: it.aversion,
        num_children: it.num_children,
        ..
    } = stat;
    it
}
