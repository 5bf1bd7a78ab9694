//! Rights: the rules that roles grant, and the needs that requests have.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::access::InvalidAccess;
use crate::access::denial::{check_text, ensure};
use crate::domain::LockRef;
use crate::limits::KEY_BYTES_MAX;
use crate::{ConfigKey, InvalidName, LockName, NamespaceName};

macro_rules! word_enum {
    ($(#[$doc:meta])* $name:ident, $what:literal, { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            /// The name that users write.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl FromStr for $name {
            type Err = InvalidAccess;
            fn from_str(text: &str) -> Result<Self, InvalidAccess> {
                match text {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(InvalidAccess(format!("unknown {} {text:?}; use one of {}", $what, [$($word),+].join(", ")))),
                }
            }
        }
    };
}
pub(super) use word_enum;

word_enum!(
    /// What a rule applies to. A lock and an election of the same name are unrelated.
    Resource, "resource", {
        /// Config keys.
        Keys = "keys",
        /// Locks, semaphores and the parts of lock sets.
        Locks = "locks",
        Elections = "elections",
    }
);

word_enum!(
    /// What a rule allows. On one resource, each verb includes those before it.
    Verb, "verb", {
        /// Get, list and watch, history included.
        Read = "read",
        /// Put, delete and roll back keys.
        Write = "write",
        /// Acquire locks and campaign in elections.
        Acquire = "acquire",
        /// Release the claims of others by force.
        Break = "break",
        /// Create and roll out releases of keys. It includes only `read`.
        Publish = "publish",
        /// Count in rollouts as a consumer, and reject releases. It includes only `read`.
        Report = "report",
    }
);

impl Resource {
    /// Returns whether `verb` applies to this resource.
    #[must_use]
    pub const fn has(self, verb: Verb) -> bool {
        match verb {
            Verb::Read => true,
            Verb::Write | Verb::Publish | Verb::Report => matches!(self, Self::Keys),
            Verb::Acquire | Verb::Break => !matches!(self, Self::Keys),
        }
    }
}

/// One name, or all names with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NamePattern {
    /// This name alone.
    Exact(String),
    /// Every name that starts with this text.
    Prefix(String),
}

impl NamePattern {
    /// Parses a name, which is a prefix if it ends in `*`.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        text.strip_suffix('*')
            .map_or_else(|| Self::Exact(text.to_owned()), |prefix| Self::Prefix(prefix.to_owned()))
    }

    /// Returns whether this pattern matches every name that `other` matches.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Prefix(prefix), Self::Exact(name) | Self::Prefix(name)) => name.starts_with(prefix),
            (Self::Exact(own), Self::Exact(name)) => own == name,
            (Self::Exact(_), Self::Prefix(_)) => false,
        }
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(name) => f.write_str(name),
            Self::Prefix(prefix) => write!(f, "{prefix}*"),
        }
    }
}

/// A verb on some keys, locks or elections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rule {
    pub verb: Verb,
    pub resource: Resource,
    pub name: NamePattern,
}

impl Rule {
    const fn all(verb: Verb, resource: Resource) -> Self {
        Self { verb, resource, name: NamePattern::Prefix(String::new()) }
    }

    /// Returns whether the rule allows `verb` on any name of `resource`.
    pub(super) fn allows(&self, verb: Verb, resource: Resource) -> bool {
        let is_included = match self.verb {
            Verb::Publish | Verb::Report => verb == self.verb || verb == Verb::Read,
            Verb::Read | Verb::Write | Verb::Acquire | Verb::Break => verb <= self.verb,
        };
        self.resource == resource && resource.has(verb) && is_included
    }

    /// Checks that the rule can match something.
    pub(super) fn validate(&self) -> Result<(), InvalidAccess> {
        let Self { verb, resource, name } = self;
        let (NamePattern::Exact(text) | NamePattern::Prefix(text)) = name;
        check_text("the name of a rule", text, KEY_BYTES_MAX)?;
        ensure(resource.has(*verb), || format!("rule `{self}`: {verb} does not apply to {resource}"))?;
        ensure(!text.contains('*'), || format!("rule `{self}`: `*` is allowed only at the end of the name"))?;
        let checked = match resource {
            Resource::Keys if self.names_any_key() => Ok(()),
            Resource::Keys => self.check_name(ConfigKey::new),
            Resource::Locks | Resource::Elections => self.check_name(LockName::new),
        };
        checked.map_err(|error| InvalidAccess(format!("rule `{self}`: {error}")))
    }

    /// Returns whether it matches only keys that are not paths, such as those under `/registry/`.
    fn names_any_key(&self) -> bool {
        self.resource == Resource::Keys
            && self.check_name(ConfigKey::new).is_err()
            && self.check_name(ConfigKey::from_text).is_ok()
    }

    fn check_name<N>(&self, new: fn(String) -> Result<N, InvalidName>) -> Result<(), InvalidName> {
        match &self.name {
            NamePattern::Exact(text) => new(text.clone()),
            NamePattern::Prefix(text) => new(text.clone()).or_else(|_| new(format!("{text}x"))),
        }
        .map(drop)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.verb, self.resource, self.name)
    }
}

pub(super) const VIEWER: &str = "viewer";
pub(super) const USER: &str = "user";
pub(super) const OWNER: &str = "owner";
pub(super) const MONITOR: &str = "monitor";
pub(super) const BACKUP: &str = "backup";
pub(super) const ADMIN: &str = "admin";
/// The roles that apply to the whole cluster.
pub(super) const CLUSTER_ROLES: [&str; 3] = [MONITOR, BACKUP, ADMIN];

const fn everything(keys: Verb, locks: Verb) -> [Rule; 3] {
    [
        Rule::all(keys, Resource::Keys),
        Rule::all(locks, Resource::Locks),
        Rule::all(locks, Resource::Elections),
    ]
}

/// Returns the rules of a built-in role. The roles for the whole cluster have none.
#[must_use]
pub fn built_in_rules(role: &str) -> Option<&'static [Rule]> {
    static VIEWER_RULES: [Rule; 3] = everything(Verb::Read, Verb::Read);
    static USER_RULES: [Rule; 3] = everything(Verb::Write, Verb::Acquire);
    static OWNER_RULES: [Rule; 3] = everything(Verb::Write, Verb::Break);
    match role {
        VIEWER => Some(&VIEWER_RULES),
        USER => Some(&USER_RULES),
        OWNER => Some(&OWNER_RULES),
        MONITOR | BACKUP | ADMIN => Some(&[]),
        _ => None,
    }
}

/// A right that a request needs. The role `admin` satisfies every need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// A verb on all names of a pattern. A single rule must cover them.
    Rule {
        namespace: NamespaceName,
        /// The verb, resource and names.
        rule: Rule,
    },
    /// A verb on at least one lock of a namespace.
    AnyLock { namespace: NamespaceName, verb: Verb },
    /// Any right in a namespace.
    Namespace(NamespaceName),
    /// `acquire` or `write` on anything, which is what a session is for.
    Session,
    /// The role `monitor`.
    Monitor,
    /// The role `backup`.
    Backup,
    /// The role `admin`.
    Admin,
    /// The role `owner` in a namespace.
    Owner(NamespaceName),
}

impl Need {
    /// A verb on one key.
    #[must_use]
    pub fn key(namespace: &NamespaceName, verb: Verb, key: &ConfigKey) -> Self {
        let name = NamePattern::Exact(key.as_str().to_owned());
        Self::Rule { namespace: namespace.clone(), rule: Rule { verb, resource: Resource::Keys, name } }
    }

    /// A verb on one lock or election. For the placeholder of lock sets, that verb on any lock.
    #[must_use]
    pub fn lock(verb: Verb, lock: &LockRef) -> Self {
        Self::lock_in(&lock.namespace, verb, &lock.lock)
    }

    pub(crate) fn lock_in(namespace: &NamespaceName, verb: Verb, lock: &LockName) -> Self {
        let namespace = namespace.clone();
        let (resource, name) = match lock.as_election() {
            Some(election) => (Resource::Elections, election),
            None if lock.is_lock_sets() => return Self::AnyLock { namespace, verb },
            None => (Resource::Locks, lock.as_str()),
        };
        Self::Rule { namespace, rule: Rule { verb, resource, name: NamePattern::Exact(name.to_owned()) } }
    }

    /// A verb on all names with a prefix.
    #[must_use]
    pub fn prefix(namespace: &NamespaceName, verb: Verb, resource: Resource, prefix: &str) -> Self {
        let name = NamePattern::Prefix(prefix.to_owned());
        Self::Rule { namespace: namespace.clone(), rule: Rule { verb, resource, name } }
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rule { namespace, rule: Rule { verb, resource, name } } => {
                write!(f, "{verb} on {resource}/{name} in namespace {namespace}")
            }
            Self::AnyLock { namespace, verb } => write!(f, "{verb} on any lock in namespace {namespace}"),
            Self::Namespace(namespace) => write!(f, "any right in namespace {namespace}"),
            Self::Session => f.write_str("acquire or write in any namespace"),
            Self::Monitor => write!(f, "the role {MONITOR}"),
            Self::Backup => write!(f, "the role {BACKUP}"),
            Self::Admin => write!(f, "the role {ADMIN}"),
            Self::Owner(namespace) => write!(f, "the role {OWNER} in namespace {namespace}"),
        }
    }
}
