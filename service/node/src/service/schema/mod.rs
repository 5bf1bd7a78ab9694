//! JSON Schemas on key prefixes: binding and reading them, and the leader's validation of writes.

mod trees;

use bytes::Bytes;
use holdfast_core::access::{Requester, Resource};
use holdfast_core::domain::{
    Annotation, Command, ConfigQuery, Rejection, ReplayKey, Schema, SchemaRevisions, SetSchema, Success,
    WrittenValue,
};
use holdfast_core::limits::PAGE_ROWS_MAX;
use holdfast_core::{NamespaceName, Revision};
use holdfast_error::Violation;
use holdfast_schema::Document;
use serde::{Deserialize, Serialize};

use crate::service::attempts::Effect;
use crate::service::read::StateAt;
use crate::service::request::AccessRequest;
use crate::service::write::Propose;
use crate::service::{Caller, Query, Result, Revised, Service, ServiceError};

/// How often the leader validates one write while its schemas keep changing.
const VALIDATIONS_MAX: usize = 4;
/// Existing values that do not fit, which binding a schema reports.
const VIOLATIONS_MAX: usize = 100;
/// Pages of existing values that binding a schema checks.
const CHECKED_PAGES_MAX: usize = 100;

/// The result of binding a schema.
#[derive(Debug)]
pub struct SchemaBound {
    pub revision: Revision,
    /// Whether the prefix had no schema before.
    pub created: bool,
    /// Existing values that do not fit. They stay as they are.
    pub violations: Vec<Violation>,
    /// Whether all existing values were checked, and all that do not fit are listed.
    pub is_complete: bool,
}

/// The leader's validation of a write on one state.
struct Validation {
    schemas: SchemaRevisions,
    /// The state's revision, if any value had a schema.
    at: Option<Revision>,
    violation: Option<Violation>,
}

impl Service {
    /// Binds a schema to a prefix, and then checks the existing values under it.
    ///
    /// # Errors
    /// [`ServiceError::InvalidSchema`], or any other [`ServiceError`] of a write.
    pub async fn put_schema(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        prefix: String,
        document: Bytes,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<SchemaBound>> {
        let set = SetSchema {
            namespace: namespace.clone(),
            prefix: prefix.clone(),
            document: Some(document.clone()),
        };
        let write = Propose::new(Command::SetSchema(set), replay);
        let audited = self.authorize(caller, AccessRequest::Write(&write.command)).await?;
        let schema = Document { prefix, json: document };
        let bind = async {
            let schema = schema.clone();
            self.validators.run(&namespace, move |workers| workers.compile(schema)).await?;
            self.on_leader(caller, &write).await
        };
        let Revised { value, revision } = audited.finish(bind.await)?;
        let Success::SchemaSet { revision: Some(bound_at), existed } = value else {
            return Err(ServiceError::unexpected(&value));
        };
        let mut violations = Vec::new();
        // The schema is bound, so a failed check only makes the report incomplete.
        let is_complete = self.reach(revision).await.is_ok()
            && self.check_existing(&namespace, &schema, &mut violations).await.unwrap_or(false);
        let value = SchemaBound { revision: bound_at, created: !existed, violations, is_complete };
        Ok(Revised { value, revision })
    }

    /// Removes the schema of a prefix, and returns whether there was one.
    pub async fn delete_schema(
        &self,
        caller: &Caller,
        namespace: NamespaceName,
        prefix: String,
        replay: Option<ReplayKey>,
    ) -> Result<Revised<bool>> {
        let command = Command::SetSchema(SetSchema { namespace, prefix, document: None });
        let Revised { value, revision } = self.write(caller, Propose::new(command, replay)).await?;
        let Success::SchemaSet { existed, .. } = value else { return Err(ServiceError::unexpected(&value)) };
        Ok(Revised { value: existed, revision })
    }

    /// Collects the values on this node that do not fit, page by page, so that writes are validated in between. Returns
    /// whether it found all of them.
    async fn check_existing(
        &self,
        namespace: &NamespaceName,
        schema: &Document,
        violations: &mut Vec<Violation>,
    ) -> Result<bool> {
        let mut after = None;
        for _ in 0..CHECKED_PAGES_MAX {
            let raft = self.raft.clone();
            let name = namespace.clone();
            let schema = schema.clone();
            let checked = self.validators.run(namespace, move |workers| {
                let namespace = &name;
                let prefix = schema.prefix.as_str();
                let after = after.as_ref();
                let query = ConfigQuery {
                    namespace,
                    prefix,
                    after,
                    limit: PAGE_ROWS_MAX,
                    at: None,
                    with_values: true,
                };
                let page = raft.read(|view| view.config_list(&query))?;
                let values = page.items.into_iter().filter_map(|item| {
                    Some(WrittenValue { key: item.key, value: item.value?, content_type: item.content_type })
                });
                Ok((workers.validate(vec![schema], values, VIOLATIONS_MAX + 1)?, page.next))
            });
            let (mut found, next) = checked.await?;
            self.hide_secrets(namespace, &mut found)?;
            violations.extend(found);
            if violations.len() > VIOLATIONS_MAX {
                violations.truncate(VIOLATIONS_MAX);
                break;
            }
            if next.is_none() {
                return Ok(true);
            }
            after = next;
        }
        Ok(false)
    }

    /// Removes the details of the mistakes in stored values that are secret, because they can quote the names of members.
    fn hide_secrets(&self, namespace: &NamespaceName, violations: &mut [Violation]) -> Result<()> {
        let secrets = self.raft.read(|view| self.secrets(view, namespace))?;
        for violation in violations.iter_mut().filter(|it| secrets.cover(it.key.as_str())) {
            violation.pointer.clear();
            "the value is secret, so its mistake is not shown".clone_into(&mut violation.message);
        }
        Ok(())
    }

    /// Returns whether a schema may apply to a value of the command. It costs one point read.
    pub(super) fn may_have_schema(&self, command: &Command) -> Result<bool> {
        let Some(namespace) = command.written_namespace() else {
            return Ok(false);
        };
        let schemas = self.raft.read(|view| view.schema_revisions(namespace))?;
        Ok(if let Command::PutConfig(put) = command.inner() {
            schemas.keys().any(|prefix| put.key.has_prefix(prefix))
        } else {
            !schemas.is_empty() && !matches!(command.inner(), Command::DeleteConfig(_))
        })
    }

    /// Validates a write on the leader and proposes it. It starts again if a schema changes in between.
    pub(super) async fn propose_validated(
        &self,
        requester: &Requester,
        command: Command,
        replay: Option<ReplayKey>,
        effect: Effect,
    ) -> Result<Revised<Success>> {
        let namespace = command.written_namespace().ok_or(Rejection::NotValidated)?;
        let message = command.annotation().map_or("", |annotation| &annotation.message);
        let propose = |validated_at| {
            let annotation = Annotation { message: message.to_owned(), validated_at };
            self.propose(requester, command.inner().clone().annotated(annotation), replay, effect)
        };
        for _ in 0..VALIDATIONS_MAX {
            let Validation { schemas, at, violation } = self.validate(namespace, command.clone()).await?;
            let Some(mut violation) = violation else {
                match propose(at).await {
                    Err(error) if error.is_not_validated() => continue,
                    result => return result,
                }
            };
            // This rejection has no log entry, so it needs the checks of a linearizable read.
            self.raft.confirm_leadership().await?;
            let (current, is_retry) = self.raft.read(|view| {
                let is_retry = replay.map_or(Ok(false), |replay| view.has_replay(&replay))?;
                Ok((view.schema_revisions(namespace)?, is_retry))
            })?;
            if is_retry {
                // Apply returns the first attempt's result before it looks at the validation.
                match propose(None).await {
                    Err(error) if error.is_not_validated() => {}
                    result => return result,
                }
            }
            if current == schemas {
                if matches!(command.inner(), Command::RollbackConfig(_) | Command::RollbackPrefix(_)) {
                    self.hide_secrets(namespace, std::slice::from_mut(&mut violation))?;
                }
                return Err(ServiceError::SchemaViolation(Box::new(violation)));
            }
        }
        Err(ServiceError::Overloaded(
            "the schemas or keys changed during each validation of the write; nothing was changed".to_owned(),
        ))
    }

    async fn validate(&self, namespace: &NamespaceName, command: Command) -> Result<Validation> {
        let raft = self.raft.clone();
        let name = namespace.clone();
        let validation = self.validators.run(namespace, move |workers| {
            let (revision, schemas, mut applying, values) = raft.read(|view| {
                let schemas = view.schema_revisions(&name)?;
                let values = view.written_values(&command)?;
                let mut applying = Vec::new();
                for prefix in schemas.keys() {
                    if values.iter().any(|value| value.key.has_prefix(prefix)) {
                        applying.extend(view.schema(&name, prefix)?);
                    }
                }
                Ok((view.meta()?.revision, schemas, applying, values))
            })?;
            // Without values, as when this state rejects a rollback, nothing counts as validated.
            let at = (!values.is_empty()).then_some(revision);
            applying.sort_by_key(|schema| schema.revision);
            let documents = applying.into_iter().map(|it| Document { prefix: it.prefix, json: it.document });
            let violation = match workers.validate(documents.collect(), values, 1) {
                Err(ServiceError::SchemaViolation(too_expensive)) => Some(*too_expensive),
                violations => violations?.pop(),
            };
            Ok(Validation { schemas, at, violation })
        });
        validation.await
    }
}

/// Reads the schema that is bound to exactly one prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetSchema {
    pub namespace: NamespaceName,
    /// The key prefix.
    pub prefix: String,
}

impl Query for GetSchema {
    type Output = Schema;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Prefix(&self.namespace, Resource::Keys, &self.prefix)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Schema> {
        let Self { namespace, prefix } = self;
        state.check_namespace(namespace)?;
        let missing = || ServiceError::SchemaNotFound(format!("no schema is bound to the prefix {prefix:?}"));
        state.view.schema(namespace, prefix)?.ok_or_else(missing)
    }
}

/// Lists the schemas of a namespace that apply to a key that the caller may read, by prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListSchemas {
    pub namespace: NamespaceName,
}

impl Query for ListSchemas {
    type Output = Vec<Schema>;
    const IS_SCAN: bool = true;

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::Namespace(&self.namespace)
    }

    fn run(&self, state: &StateAt<'_>) -> Result<Vec<Schema>> {
        let Self { namespace } = self;
        state.check_namespace(namespace)?;
        let mut schemas = Vec::new();
        for prefix in state.view.schema_revisions(namespace)?.keys() {
            if state
                .restricted_reader()
                .is_none_or(|(policy, reader)| policy.may_read_under(reader, namespace, prefix))
            {
                schemas.extend(state.view.schema(namespace, prefix)?);
            }
        }
        Ok(schemas)
    }
}
