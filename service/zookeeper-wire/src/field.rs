//! The encoding of values. Numbers are big-endian; bytes, strings and lists start with their length, or with -1 for null.

use bytes::{Buf as _, Bytes};

use crate::{Acl, Code, EventKind, Identity, Stat};

/// A value with an encoding.
pub trait Field: Sized {
    fn put(&self, out: &mut Vec<u8>);

    /// Decodes a value from the front of `input`. It allocates only for bytes that are there.
    fn take(input: &mut Bytes) -> Result<Self, Code>;
}

/// Appends what `put` writes, behind its length.
pub fn put_frame(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) {
    out.extend([0; 4]);
    let start = out.len();
    put(out);
    let bytes = length(out.len() - start);
    out[start - 4..start].copy_from_slice(&bytes.to_be_bytes());
}

fn length(length: usize) -> i32 {
    i32::try_from(length).expect("no message has two gigabytes")
}

fn take_length(input: &mut Bytes) -> Result<Option<usize>, Code> {
    match i32::take(input)? {
        -1 => Ok(None),
        length => {
            usize::try_from(length).ok().filter(|it| *it <= input.len()).map(Some).ok_or(Code::MALFORMED)
        }
    }
}

/// Declares encodings by their two functions.
macro_rules! fields {
    ($($type:ty: |$value:ident, $out:ident| $put:expr, |$input:ident| $take:expr;)*) => {$(
        impl Field for $type {
            fn put(&self, $out: &mut Vec<u8>) {
                let $value = self;
                $put
            }

            fn take($input: &mut Bytes) -> Result<Self, Code> {
                $take
            }
        }
    )*};
}

/// Declares that structs are encoded as their fields, in this order.
macro_rules! records {
    ($($type:ty { $($field:tt),* })*) => {
        $crate::field::fields! {$(
            $type: |value, out| { $(value.$field.put(out);)* }, |input| Ok(Self { $($field: Field::take(input)?),* });
        )*}
    };
}
pub(crate) use {fields, records};

fields! {
    i32: |value, out| out.extend(value.to_be_bytes()), |input| input.try_get_i32().or(Err(Code::MALFORMED));
    i64: |value, out| out.extend(value.to_be_bytes()), |input| input.try_get_i64().or(Err(Code::MALFORMED));
    bool: |value, out| out.push(u8::from(*value)), |input| Ok(input.try_get_u8().or(Err(Code::MALFORMED))? != 0);
    // A last byte that older peers leave out.
    Option<bool>: |value, out| out.extend(value.map(u8::from)), |input| Ok(bool::take(input).ok());
    Code: |value, out| value.0.put(out), |input| i32::take(input).map(Self);
    Option<Bytes>:
        |value, out| match value {
            Some(bytes) => put_frame(out, |out| out.extend_from_slice(bytes)),
            None => (-1_i32).put(out),
        },
        |input| Ok(take_length(input)?.map(|length| input.split_to(length)));
    // Some clients send an empty string as null. No path may have the character that replaces invalid UTF-8.
    String:
        |value, out| put_frame(out, |out| out.extend_from_slice(value.as_bytes())),
        |input| Ok(Self::from_utf8_lossy(&<Option<Bytes> as Field>::take(input)?.unwrap_or_default()).into_owned());
    EventKind:
        |value, out| (*value as i32).put(out),
        |input| {
            let kinds = [Self::Created, Self::Deleted, Self::DataChanged, Self::ChildrenChanged];
            let number = i32::take(input)?;
            kinds.into_iter().find(|kind| *kind as i32 == number).ok_or(Code::MALFORMED)
        };
}

records! {
    Identity { scheme, id }
    Acl { permissions, identity }
    Stat { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, data_length, num_children, pzxid }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        length(self.len()).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(input: &mut Bytes) -> Result<Self, Code> {
        (0..take_length(input)?.unwrap_or(0)).map(|_| T::take(input)).collect()
    }
}

impl<A: Field, B: Field, C: Field> Field for (A, B, C) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
        self.2.put(out);
    }

    fn take(input: &mut Bytes) -> Result<Self, Code> {
        Ok((A::take(input)?, B::take(input)?, C::take(input)?))
    }
}
