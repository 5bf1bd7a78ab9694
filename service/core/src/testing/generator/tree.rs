//! Random commands for a ZooKeeper tree, and the other commands that can reach one.

use super::Generator;
use crate::access::Actor;
use crate::domain::{
    Command, ImportStep, ImportedZnode, SessionCredential, Success, TreeAction, TreeCommand, ZnodeOp,
};
use crate::znode::{Acl, Identity, Stat};
use crate::{ConfigKey, NamespaceName, Revision, SessionId};

/// The names of these children make a list outgrow its row.
const LONG_NAME_BYTES: usize = 3_000;

/// The results on which later commands build.
#[derive(Default)]
pub(super) struct KnownTree {
    connections: Vec<(i64, Revision)>,
    import: Revision,
    paths: Vec<String>,
}

impl KnownTree {
    pub(super) fn follow(&mut self, success: &Success) {
        if let Success::Connected { session, connection } = success {
            self.connections.push((*session, *connection));
        } else if let Success::Import { import, .. } = success {
            self.import = *import;
        } else if let Success::Znodes(outcomes) = success {
            let paths = outcomes.iter().flat_map(|outcome| &outcome.result).flatten().map(|(path, _)| path);
            self.paths.extend(paths.filter(|path| !path.is_empty()).cloned());
        }
    }
}

impl Generator {
    pub(super) fn tree_command(&mut self) -> Command {
        let namespace = NamespaceName::new("tree").expect("a valid name");
        let recent = self.tree.connections.iter().rev().nth(self.random.index(4) / 3).copied();
        let (session, connection) = recent.unwrap_or_default();
        let password_hash = [0; 32];
        let credential = SessionCredential::new(Actor::AdminToken, None, Some([1; 32]));
        let action = match self.random.below(if recent.is_some() { 50 } else { 11 }) {
            0..3 => TreeAction::Create,
            3..6 => TreeAction::Connect { timeout_ms: 4_000, password_hash },
            6 => {
                let session = i64::from(self.random.u32_below(8)) << 52;
                TreeAction::Open { session, timeout_ms: 4_000, password_hash, credential }
            }
            7 => TreeAction::Import(ImportStep::Begin { zxid: self.random.below(200) }),
            8..11 => {
                let stat = Stat { cversion: 5, num_children: 1, ..Stat::default() };
                let znode =
                    ImportedZnode { path: self.znode_path(), data: None, acl: Acl::world(Acl::ALL), stat };
                TreeAction::Import(ImportStep::Add {
                    import: self.tree.import,
                    znodes: vec![znode],
                    is_last: self.random.percent(60),
                })
            }
            11 => TreeAction::Resume { session, password_hash, last_zxid: 0 },
            12 => return Command::EndSession { id: SessionId::zookeeper(session) },
            13..16 => TreeAction::DeleteContainers,
            20 => TreeAction::Identify { session, connection, credential },
            16..20 => {
                let mut command = self.put_config();
                if let Command::PutConfig(put) = &mut command {
                    put.session = self.random.percent(30).then(|| SessionId::zookeeper(session));
                    put.key = ConfigKey::from_text(self.znode_path()).unwrap_or_else(|_| put.key.clone());
                    put.namespace = if self.random.percent(80) { namespace } else { self.namespace() };
                }
                return command;
            }
            _ => {
                let requests = (0..6)
                    .map(|_| (0..=self.random.below(5) / 2).map(|_| self.znode_op()).collect())
                    .collect();
                TreeAction::Write {
                    session,
                    connection,
                    identities: vec![Identity::new("digest", "a:b")],
                    requests,
                }
            }
        };
        Command::Tree(TreeCommand { namespace, unix_ms: self.random.u32_below(1_000_000).into(), action })
    }

    fn znode_path(&mut self) -> String {
        let long = format!("/a/{}{}", "n".repeat(LONG_NAME_BYTES), self.random.below(4));
        let known = self.tree.paths.iter().rev().nth(self.random.index(8)).map_or("/a", String::as_str);
        ["/", "/a", "/b", "/b/c", "/b/c/", known, known, &long, &long][self.random.index(9)].to_owned()
    }

    fn znode_op(&mut self) -> ZnodeOp {
        let path = self.znode_path();
        let data = self.random.percent(80).then(|| "data".into());
        let version = -i32::from(self.random.percent(90));
        let acl = vec![Acl {
            permissions: Acl::ALL,
            identity: Identity::new(["auth", "world"][self.random.index(2)], "anyone"),
        }];
        match self.random.below(14) {
            12.. => {
                let ttl_ms = [0, 1, 2_000, 40_000][self.random.index(4)];
                ZnodeOp::CreateTtl { path, data, acl, is_sequential: self.random.percent(20), ttl_ms }
            }
            0..5 => {
                ZnodeOp::Create { path, data, acl, flags: [0, 0, 1, 2, 3, 4, 4, 4][self.random.index(8)] }
            }
            5..9 => ZnodeOp::Delete { path, version },
            9 => ZnodeOp::SetData { path, data, version },
            10 => ZnodeOp::SetAcl { path, acl, version },
            _ => ZnodeOp::Check { path, version },
        }
    }
}
