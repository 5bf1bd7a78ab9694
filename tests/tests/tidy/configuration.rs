//! Every setting of a node is read by some code, so that none is accepted and then ignored.

use std::collections::BTreeSet;

use crate::repository::SourceFile;
use crate::tokens::{Token, tokens};

/// The modules that declare the configuration of a node.
pub(crate) const DECLARED_IN: [&str; 3] =
    ["service/auth/src/settings", "service/config", "service/raft/src/config"];

/// The crates that run a node. A field of the same name in another crate does not count as a use.
pub(crate) const READ_IN: [&str; 13] = [
    "service/auth",
    "service/config",
    "service/gossiper",
    "service/succession",
    "service/etcd/src",
    "service/zookeeper/src",
    "service/holdfast/src",
    "service/node",
    "service/peer",
    "service/raft",
    "service/rest",
    "service/runtime",
    "service/storage",
];

/// The fields of configuration structs that no other file of those crates reads as `.field`.
pub(crate) fn unread_fields(files: &[SourceFile]) -> Vec<String> {
    let rust = files.iter().filter(|file| file.is_rust() && READ_IN.iter().any(|folder| file.is_in(folder)));
    let rust: Vec<_> = rust.map(|file| (file, tokens(&file.text))).collect();
    let read: Vec<_> = rust.iter().map(|(file, tokens)| (&file.path, fields_read(tokens))).collect();
    let mut found = Vec::new();
    for (declaring, tokens) in
        rust.iter().filter(|(file, _)| DECLARED_IN.iter().any(|module| file.is_in(module)))
    {
        for field in fields(tokens) {
            if !read.iter().any(|(path, read)| **path != declaring.path && read.contains(field.text)) {
                found.push(format!("{}:{}: nothing reads {}", declaring.path, field.line, field.text));
            }
        }
    }
    found
}

fn fields_read<'a>(tokens: &[Token<'a>]) -> BTreeSet<&'a str> {
    tokens.windows(2).filter(|pair| pair[0].text == ".").map(|pair| pair[1].text).collect()
}

/// The names in `pub field:` and `pub(crate) field:`.
fn fields<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate().filter(|(_, token)| token.text == "pub") {
        let restricted = tokens.get(at + 1).is_some_and(|next| next.text == "(" && next.line == token.line);
        let name_at = if restricted { at + 4 } else { at + 1 };
        if let (Some(name), Some(colon)) = (tokens.get(name_at), tokens.get(name_at + 1))
            && colon.text == ":"
        {
            found.push(*name);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::unread_fields;
    use crate::repository::SourceFile;

    const DECLARATION: &str = "
        pub(crate) struct RaftConfig {
            /// How often.
            pub(crate) heartbeat_ms: u64,
            pub election_ms: u64,
        }
        impl RaftConfig { pub(crate) fn check(&self) -> bool { self.heartbeat_ms < self.election_ms } }";

    #[test]
    fn a_field_that_only_its_own_file_reads_is_caught() {
        let files = [
            SourceFile::new("service/config/src/raft.rs", DECLARATION),
            SourceFile::new(
                "service/holdfast/src/node.rs",
                "fn f(c: &RaftConfig) { g(c.heartbeat_ms); } // c.election_ms",
            ),
        ];
        assert_eq!(unread_fields(&files), ["service/config/src/raft.rs:5: nothing reads election_ms"]);
    }

    #[test]
    fn fields_that_another_file_reads_pass() {
        let files = [
            SourceFile::new("service/raft/src/config.rs", DECLARATION),
            SourceFile::new("service/holdfast/src/node.rs", "f(c.heartbeat_ms, c.election_ms)"),
        ];
        assert_eq!(unread_fields(&files), Vec::<String>::new());
    }
}
