// The types that cross the boundary to Rust.
#pragma once

#include <cstddef>
#include <string>

#include "rocksdb/db.h"

// The handles of RocksDB's C API, as its db/c.cc defines them.
struct rocksdb_t {
  rocksdb::DB* rep;
};
struct rocksdb_options_t {
  rocksdb::Options rep;
};

// Bytes that are borrowed for the duration of a call.
struct Borrowed {
  const char* data;
  size_t size;

  static Borrowed Of(const std::string& text) { return {text.data(), text.size()}; }
  rocksdb::Slice ToSlice() const { return {data, size}; }
};
