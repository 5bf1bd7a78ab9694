//! Refuses a schema whose references multiply its cost, before it is compiled.

use serde_json::Value;

/// The nesting of a schema with its references expanded.
const EXPANDED_DEPTH_MAX: usize = 128;
/// The JSON values of a schema with its references expanded. It stops references that multiply the work.
const EXPANDED_VALUES_MAX: usize = 200_000;

/// Checks the limits of a schema. Returns the expanded size of its largest `anyOf` or `oneOf`, which is `usize::MAX` for a
/// recursive one.
pub(crate) fn largest_union(root: &Value) -> Result<usize, String> {
    let mut walk = Expansion {
        root,
        open: Vec::new(),
        values: 0,
        cycles: 0,
        largest_union: 0,
        has_ref: false,
        has_inner_id: false,
    };
    walk.visit(root, 1)?;
    Ok(walk.largest_union)
}

/// A walk of a schema that follows its references, but not around a cycle.
struct Expansion<'a> {
    root: &'a Value,
    /// The values from the root to the current one.
    open: Vec<&'a Value>,
    values: usize,
    cycles: usize,
    largest_union: usize,
    has_ref: bool,
    /// Whether a subschema changes the base of references, so that the walk would resolve them wrongly.
    has_inner_id: bool,
}

impl<'a> Expansion<'a> {
    /// `weight` is the number of times that the validator may evaluate the value.
    fn visit(&mut self, value: &'a Value, weight: usize) -> Result<(), String> {
        if self.open.iter().any(|open| std::ptr::eq(*open, value)) {
            self.cycles += 1;
            return Ok(());
        }
        // These keywords evaluate their siblings again.
        let repeats =
            ["unevaluatedProperties", "unevaluatedItems"].iter().any(|name| value.get(name).is_some());
        let weight = if repeats { weight * 2 } else { weight };
        self.values += weight;
        if self.values > EXPANDED_VALUES_MAX || self.open.len() >= EXPANDED_DEPTH_MAX {
            return Err(format!(
                "the schema is too complex: with its references expanded, it can have at most \
                 {EXPANDED_VALUES_MAX} values and {EXPANDED_DEPTH_MAX} levels"
            ));
        }
        self.open.push(value);
        for item in value.as_array().into_iter().flatten() {
            self.visit(item, weight)?;
        }
        for (name, member) in value.as_object().into_iter().flatten() {
            let values = self.values;
            let cycles = self.cycles;
            match member.as_str() {
                Some(text) => self.visit_keyword(name, text, weight)?,
                None => self.visit(member, weight)?,
            }
            if matches!(name.as_str(), "anyOf" | "oneOf") {
                let size = if cycles == self.cycles { self.values - values } else { usize::MAX };
                self.largest_union = self.largest_union.max(size);
            }
        }
        self.open.pop();
        Ok(())
    }

    fn visit_keyword(&mut self, name: &str, text: &str, weight: usize) -> Result<(), String> {
        self.values += weight;
        let is_draft_4 = || self.root["$schema"].as_str().is_some_and(|draft| draft.contains("draft-04"));
        let is_id = name == "$id" || name == "id" && is_draft_4();
        self.has_inner_id |= is_id && self.open.len() > 1 && !text.starts_with('#');
        self.has_ref |= name == "$ref";
        if self.has_ref && self.has_inner_id {
            return Err("a schema with `$ref` can have an `$id` only at its root".to_owned());
        }
        match name {
            "$dynamicRef" | "$recursiveRef" => Err(format!("`{name}` is not supported; use `$ref`")),
            "$ref" => {
                let pointer = text.strip_prefix('#').map(percent_encoding::percent_decode_str);
                let target = pointer.and_then(|pointer| self.root.pointer(&pointer.decode_utf8_lossy()));
                self.visit(target.ok_or_else(|| {
                    format!("`$ref` must point into the same schema, such as \"#/$defs/port\", but {text:?} does not")
                })?, weight)
            }
            _ => Ok(()),
        }
    }
}
