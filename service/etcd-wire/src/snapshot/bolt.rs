//! The file format of bbolt: named B+ trees of pages. The reader holds one page of each level at a time.
//!
//! ```text
//!   page     id (8 bytes) · kind (2) · number of elements (2) · number of further pages that it spans (4) · elements
//!   branch   offset of the key (4) · its length (4) · child page (8)
//!   leaf     flags (4) · offset of the key (4) · its length (4) · length of the value, which follows the key (4)
//!   bucket   root page (8) · sequence (8) · its only page, if the root is 0
//!   meta     magic (4) · version (4) · page size (4) · flags (4) · the bucket of buckets (16) · freelist page (8) ·
//!            number of pages (8) · transaction (8) · FNV-1a of these (8)
//! ```
//!
//! Numbers are little-endian, and an offset counts from its element. Pages 0 and 1 are meta pages; the newer one is valid.

use std::collections::{BTreeMap, HashSet};
use std::io;

use bytes::BufMut;

const MAGIC_AND_VERSION: [u8; 8] = [0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0];
/// The bytes of a file that [`has_magic`] needs.
pub const MAGIC_END: usize = HEADER_BYTES + MAGIC_AND_VERSION.len();
/// The size of a page's header, of an element, and of a bucket.
const HEADER_BYTES: usize = 16;
/// The size of the pages that are written.
const PAGE_BYTES: usize = 4_096;
/// The longest page that is read. etcd's have a few values.
const SPAN_BYTES_MAX: usize = 256 << 20;
const DEPTH_MAX: usize = 32;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREELIST: u16 = 0x10;

type Row = (Vec<u8>, Vec<u8>);
/// Takes a key and a value, and returns whether to continue.
type Visitor<'v> = dyn FnMut(&[u8], &[u8]) -> io::Result<bool> + 'v;

/// Fills a buffer from an offset of a file.
pub(super) type ReadAt = dyn Fn(&mut [u8], u64) -> io::Result<()>;

/// Returns whether a file begins like a bbolt database.
#[must_use]
pub fn has_magic(start: &[u8]) -> bool {
    start.get(HEADER_BYTES..MAGIC_END) == Some(&MAGIC_AND_VERSION)
}

pub(super) fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the etcd snapshot is damaged: {what}"))
}

fn slice(page: &[u8], at: usize, length: usize) -> io::Result<&[u8]> {
    page.get(at..).and_then(|rest| rest.get(..length)).ok_or_else(|| damaged("an element exceeds its page"))
}

fn number(page: &[u8], at: usize, length: usize) -> io::Result<usize> {
    Ok(slice(page, at, length)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
}

fn fnv(bytes: &[u8]) -> [u8; 8] {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
        .to_le_bytes()
}

pub(super) struct Reader {
    read_at: Box<ReadAt>,
    page_bytes: usize,
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Reader {
    pub(super) fn open(read_at: Box<ReadAt>) -> io::Result<Self> {
        let mut reader = Self { read_at, page_bytes: 0, buckets: BTreeMap::new() };
        let first = reader.read(0, 80)?;
        reader.page_bytes = number(&first, 24, 4)?;
        let valid = [reader.read(1, 80)?, first]
            .into_iter()
            .filter(|meta| has_magic(meta) && fnv(&meta[16..72]) == meta[72..]);
        let meta = valid
            .max_by_key(|meta| number(meta, 64, 8).ok())
            .ok_or_else(|| damaged("it has no valid meta page"))?;
        let mut buckets = BTreeMap::new();
        reader.walk_bucket(&meta[32..48], &mut |name, bucket| {
            Ok(buckets.insert(name.to_vec(), bucket.to_vec()).is_none())
        })?;
        Ok(Self { buckets, ..reader })
    }

    pub(super) fn has(&self, bucket: &str) -> bool {
        self.buckets.contains_key(bucket.as_bytes())
    }

    /// Visits the rows of a bucket from the last to the first. An absent bucket has none.
    pub(super) fn each_backwards(&self, bucket: &str, visit: &mut Visitor<'_>) -> io::Result<()> {
        self.buckets.get(bucket.as_bytes()).map_or(Ok(()), |bucket| self.walk_bucket(bucket, visit))
    }

    fn read(&self, page: usize, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let read = (self.read_at)(&mut bytes, page.saturating_mul(self.page_bytes) as u64);
        read.map(|()| bytes).map_err(|error| damaged(format_args!("cannot read page {page}: {error}")))
    }

    fn page(&self, id: usize) -> io::Result<Vec<u8>> {
        let header = self.read(id, HEADER_BYTES)?;
        let length = (1 + number(&header, 12, 4)?).saturating_mul(self.page_bytes);
        if number(&header, 0, 8)? != id || length > SPAN_BYTES_MAX {
            return Err(damaged(format_args!("the header of page {id} is invalid")));
        }
        self.read(id, length)
    }

    fn walk_bucket(&self, bucket: &[u8], visit: &mut Visitor<'_>) -> io::Result<()> {
        let root = match number(bucket, 0, 8)? {
            0 => bucket.get(HEADER_BYTES..).unwrap_or_default().to_vec(),
            id => self.page(id)?,
        };
        self.walk(&root, DEPTH_MAX, &mut HashSet::new(), visit).map(drop)
    }

    fn walk(
        &self,
        page: &[u8],
        depth: usize,
        seen: &mut HashSet<usize>,
        visit: &mut Visitor<'_>,
    ) -> io::Result<bool> {
        let kind = number(page, 8, 2)?;
        for at in (1..=number(page, 10, 2)?).rev().map(|index| index * HEADER_BYTES) {
            let goes_on = if kind == usize::from(LEAF) {
                let start = at + number(page, at + 4, 4)?;
                let key_bytes = number(page, at + 8, 4)?;
                visit(
                    slice(page, start, key_bytes)?,
                    slice(page, start + key_bytes, number(page, at + 12, 4)?)?,
                )?
            } else {
                let child = number(page, at + 8, 8)?;
                if kind != usize::from(BRANCH) || depth == 0 || !seen.insert(child) {
                    return Err(damaged("its pages do not form a tree"));
                }
                self.walk(&self.page(child)?, depth - 1, seen, visit)?
            };
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Writes the pages after the meta pages and the freelist, in order.
pub(super) struct Writer<'o> {
    out: &'o mut dyn FnMut(&[u8]) -> io::Result<()>,
    next_page: u64,
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

fn encode_page(id: u64, kind: u16, elements: usize, body: &[u8]) -> Vec<u8> {
    let pages = (HEADER_BYTES + body.len()).div_ceil(PAGE_BYTES);
    let mut page = Vec::with_capacity(pages * PAGE_BYTES);
    page.put_u64_le(id);
    page.put_u16_le(kind);
    page.put_uint_le(elements as u64, 2);
    page.put_uint_le(pages as u64 - 1, 4);
    page.put_slice(body);
    page.resize(pages * PAGE_BYTES, 0);
    page
}

impl<'o> Writer<'o> {
    pub(super) fn new(out: &'o mut dyn FnMut(&[u8]) -> io::Result<()>) -> Self {
        Self { out, next_page: 3, buckets: BTreeMap::new() }
    }

    /// Writes a bucket, whose rows are sorted.
    pub(super) fn bucket(
        &mut self,
        name: &str,
        rows: impl Iterator<Item = io::Result<Row>>,
    ) -> io::Result<()> {
        let mut level = self.level(LEAF, rows)?;
        while level.len() > 1 {
            level = self.level(BRANCH, level.into_iter().map(Ok))?;
        }
        self.buckets.insert(name.into(), [&level[0].1[..], &[0; 8]].concat());
        Ok(())
    }

    /// Writes one level of a tree, and returns the rows of the level above.
    fn level(&mut self, kind: u16, rows: impl Iterator<Item = io::Result<Row>>) -> io::Result<Vec<Row>> {
        let mut above = Vec::new();
        let mut page = Vec::new();
        let mut bytes = HEADER_BYTES;
        let mut rows = rows.peekable();
        while let Some(row) = rows.next().transpose()? {
            let size = HEADER_BYTES + row.0.len() + row.1.len();
            // bbolt relies on two rows in each page, the last one included.
            if bytes + size > PAGE_BYTES && page.len() >= 2 && rows.peek().is_some() {
                above.push(self.page(kind, 0, &std::mem::take(&mut page))?);
                bytes = HEADER_BYTES;
            }
            bytes += size;
            page.push(row);
        }
        above.push(self.page(kind, 0, &page)?);
        Ok(above)
    }

    /// Writes a page, and returns its first key and its id.
    fn page(&mut self, kind: u16, flags: usize, rows: &[Row]) -> io::Result<Row> {
        let mut elements = Vec::new();
        let mut data = Vec::new();
        for (index, (key, value)) in rows.iter().enumerate() {
            let fields = [flags, (rows.len() - index) * HEADER_BYTES + data.len(), key.len(), value.len()];
            fields[if kind == LEAF { 0..4 } else { 1..3 }]
                .iter()
                .for_each(|field| elements.put_uint_le(*field as u64, 4));
            data.put_slice(key);
            (if kind == LEAF { &mut data } else { &mut elements }).put_slice(value);
        }
        let id = self.next_page;
        let page = encode_page(self.next_page, kind, rows.len(), &[elements, data].concat());
        (self.out)(&page)?;
        self.next_page += (page.len() / PAGE_BYTES) as u64;
        Ok((rows.first().map(|(key, _)| key.clone()).unwrap_or_default(), id.to_le_bytes().into()))
    }

    /// Writes the last page. Returns the first three, and the size of the file.
    pub(super) fn finish(mut self) -> io::Result<(Vec<u8>, u64)> {
        let buckets: Vec<_> = std::mem::take(&mut self.buckets).into_iter().collect();
        let root = self.next_page;
        // Flag 1 marks a value as a bucket.
        self.page(LEAF, 1, &buckets)?;
        let meta = |id| {
            let mut body = MAGIC_AND_VERSION.to_vec();
            body.extend(
                [PAGE_BYTES as u64, root, 0, 2, self.next_page, id].map(u64::to_le_bytes).as_flattened(),
            );
            body.extend(fnv(&body));
            encode_page(id, META, 0, &body)
        };
        Ok((
            [meta(0), meta(1), encode_page(2, FREELIST, 0, &[])].concat(),
            self.next_page * PAGE_BYTES as u64,
        ))
    }
}
