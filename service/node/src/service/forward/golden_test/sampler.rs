//! Makes random values of any type through its `Deserialize`, with every option and list filled.

use std::collections::{BTreeSet, HashMap};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::de::value::Error;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer as _, Visitor};

/// A field that rejects one of these texts gets the next.
const TEXTS: [&str; 8] = [
    "a#",
    "token:a#",
    "[]",
    r#"{"retired":true,"quiet_remaining_ms":1}"#,
    r#"{"membership_log_id":"1","level":1,"members":[]}"#,
    r#"{"id":"a","name":"a","prefixes":[]}"#,
    r#"{"name":"a","revision":1,"prefixes":[],"message":"","age_ms":0,"keys":1,"prefix":"","releases":[],"consumers":[],"complete":true}"#,
    r#"{"cluster_id":"a","predecessors":[],"standby":false,"access":"open"}"#,
];
/// Lists are empty below this depth, which ends recursive types.
const DEPTH_MAX: usize = 14;

pub(super) struct Sampler {
    random: StdRng,
    /// The name of the type, and the variants of all enums that were met.
    pub(super) known: BTreeSet<String>,
    chosen: Vec<String>,
    path: Vec<usize>,
    /// The index into [`TEXTS`] for each path.
    texts: HashMap<Vec<usize>, usize>,
    last_text: Vec<usize>,
}

impl Sampler {
    pub(super) fn new(name: &str) -> Self {
        let random = StdRng::seed_from_u64(1);
        Self {
            random,
            known: [name.to_owned()].into(),
            chosen: vec![name.to_owned()],
            path: Vec::new(),
            texts: HashMap::new(),
            last_text: Vec::new(),
        }
    }

    /// Returns a value and the variants in it, unless the type rejects it.
    pub(super) fn sample<T: DeserializeOwned>(&mut self) -> Option<(T, Vec<String>)> {
        self.chosen.truncate(1);
        let value = T::deserialize(&mut *self)
            .inspect_err(|_| *self.texts.entry(self.last_text.clone()).or_default() += 1);
        Some((value.ok()?, self.chosen.clone()))
    }

    fn text(&mut self) -> String {
        self.last_text.clone_from(&self.path);
        let text = TEXTS[self.texts.get(&self.path).unwrap_or(&0) % TEXTS.len()];
        text.replace('#', &self.random.random::<u8>().to_string())
    }

    fn within<T>(&mut self, index: usize, read: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(index);
        let value = read(self);
        self.path.pop();
        value
    }
}

macro_rules! methods {
    ($this:ident, $visitor:ident; $($method:ident($($name:tt: $kind:ty),*) => $body:expr;)*) => {
        $(fn $method<V: Visitor<'de>>($this, $($name: $kind,)* $visitor: V) -> Result<V::Value, Error> { $body })*
    };
}

impl<'de> de::Deserializer<'de> for &mut Sampler {
    type Error = Error;

    serde::forward_to_deserialize_any! { i8 i16 i32 i64 u8 u16 u32 u64 u128 f32 f64 char identifier ignored_any }

    methods! { self, visitor;
        // From 128 on, the bytes of `u8` differ from those of wider types.
        deserialize_any() => visitor.visit_u8(self.random.random_range(128..=255));
        deserialize_bool() => visitor.visit_bool(self.random.random());
        deserialize_str() => visitor.visit_string(self.text());
        deserialize_string() => visitor.visit_string(self.text());
        deserialize_bytes() => visitor.visit_byte_buf(self.text().into());
        deserialize_byte_buf() => visitor.visit_byte_buf(self.text().into());
        deserialize_option() => visitor.visit_some(self);
        deserialize_unit() => visitor.visit_unit();
        deserialize_unit_struct(_: &'static str) => visitor.visit_unit();
        deserialize_newtype_struct(_: &'static str) => visitor.visit_newtype_struct(self);
        deserialize_seq() => visitor.visit_seq(Parts(usize::from(self.path.len() < DEPTH_MAX), self));
        deserialize_map() => visitor.visit_map(Parts(1, self));
        deserialize_tuple(length: usize) => visitor.visit_seq(Parts(length, self));
        deserialize_tuple_struct(_: &'static str, length: usize) => visitor.visit_seq(Parts(length, self));
        deserialize_struct(_: &'static str, fields: &'static [&'static str]) => visitor.visit_seq(Parts(fields.len(), self));
        deserialize_enum(name: &'static str, variants: &'static [&'static str]) => {
            let index = self.random.random_range(0..variants.len());
            self.known.extend(variants.iter().map(|variant| format!("{name}::{variant}")));
            self.chosen.push(format!("{name}::{}", variants[index]));
            self.within(index, |sampler| visitor.visit_enum(Parts(index, sampler)))
        };
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The number of elements that are left, or the index of a variant.
struct Parts<'s>(usize, &'s mut Sampler);

impl<'de> de::SeqAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.0.checked_sub(1) else { return Ok(None) };
        self.0 = left;
        self.1.within(left, |sampler| seed.deserialize(sampler)).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.1.within(1, |sampler| seed.deserialize(sampler))
    }
}

impl<'de> de::EnumAccess<'de> for Parts<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        seed.deserialize(self.0.into_deserializer()).map(|variant| (variant, self))
    }
}

impl<'de> de::VariantAccess<'de> for Parts<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.1)
    }

    methods! { self, visitor;
        tuple_variant(length: usize) => visitor.visit_seq(Parts(length, self.1));
        struct_variant(fields: &'static [&'static str]) => visitor.visit_seq(Parts(fields.len(), self.1));
    }
}
