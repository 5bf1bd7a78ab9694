// The places at which blocks and table files end, and compactions of chosen files. None of it changes the format of a file.

#include <algorithm>
#include <array>
#include <memory>
#include <mutex>
#include <span>
#include <string>
#include <vector>

#include "ffi.h"
#include "pacing.h"
#include "rocksdb/flush_block_policy.h"
#include "rocksdb/sst_partitioner.h"
#include "rocksdb/table.h"

namespace {

using namespace rocksdb;

// The index has two keys of each block, so it stays below a 32nd of the data, however long the keys are.
constexpr size_t kBlockBytesPerKeyByte = 64;
// A block also has this size and this many rows, or else the size of a large value.
constexpr size_t kBlockBytes = 8 << 10;
constexpr size_t kBlockRows = 8;
// Such a value begins a new block, so that reading the rows before it does not load it.
constexpr size_t kLargeValueBytes = 32 << 10;
// The index and the filter of a file are read whole after a cache miss. So a file ends when its keys have this size, with a
// fixed amount for each row.
constexpr size_t kFileKeyBytes = 24 << 20;
constexpr size_t kRowBytes = 64;

class BlockEnds : public FlushBlockPolicy {
 public:
  // Returns whether the block ends before this row.
  bool Update(const Slice& key, const Slice& value) override {
    const size_t least = kBlockBytesPerKeyByte * longest_key_;
    const bool is_full = std::max(least, kBlockBytes) <= bytes_ && (kBlockRows <= rows_ || kLargeValueBytes <= bytes_);
    const bool ends = is_full || (0 < rows_ && std::max(least, kLargeValueBytes) <= value.size());
    if (ends) rows_ = bytes_ = longest_key_ = 0;
    rows_ += 1;
    bytes_ += key.size() + value.size();
    longest_key_ = std::max(longest_key_, key.size());
    return ends;
  }

 private:
  size_t rows_ = 0;
  size_t bytes_ = 0;
  size_t longest_key_ = 0;
};

class BlockEndsFactory : public FlushBlockPolicyFactory {
 public:
  const char* Name() const override { return "HoldfastBlockEnds"; }

  FlushBlockPolicy* NewFlushBlockPolicy(const BlockBasedTableOptions&, const BlockBuilder&) const override {
    return new BlockEnds();
  }
};

// The ascending keys before which files must end, while this thread runs a compaction of chosen files.
thread_local std::span<const Borrowed> requested_cuts;
// Whether that compaction gives way to requests.
thread_local bool is_pace_requested;

thread_local CompactionPace pace;

bool IsSameTable(const Slice& one, const Slice& other) { return !one.empty() && !other.empty() && one[0] == other[0]; }

// The highest key of each table that a compaction has seen. The rows above it are new, and no older file overlaps them.
class Frontiers {
 public:
  // Raises the frontier of a key's table to that key, and returns it.
  std::string Raise(const Slice& key) {
    if (key.empty()) return {};
    const std::lock_guard lock(mutex_);
    std::string& frontier = keys_[static_cast<unsigned char>(key[0])];
    if (key.compare(frontier) > 0) frontier = key.ToString();
    return frontier;
  }

 private:
  std::mutex mutex_;
  std::array<std::string, 256> keys_;
};

class FileEnds : public SstPartitioner {
 public:
  FileEnds(std::shared_ptr<Frontiers> frontiers, bool is_manual)
      : frontiers_(std::move(frontiers)), is_paced_(!is_manual || is_pace_requested) {
    pace.Begin(is_manual);
  }

  ~FileEnds() override { pace.End(); }

  const char* Name() const override { return "HoldfastFileEnds"; }

  PartitionerResult ShouldPartition(const PartitionerRequest& request) override {
    // RocksDB has no other call for each row of a compaction. It holds no lock here.
    if (is_paced_) pace.Step(request.current_output_file_size);
    const Slice& previous = *request.prev_user_key;
    const Slice& key = *request.current_user_key;
    // The versions of one row stay together.
    if (previous == key) return kNotRequired;
    // RocksDB has begun another file, because of its size.
    if (request.current_output_file_size < file_bytes_) key_bytes_ = 0;
    file_bytes_ = request.current_output_file_size;
    key_bytes_ += kRowBytes + key.size();
    // No file spans two tables, so that the files of a bulk load fit in between.
    bool ends = CrossesFrontier(previous, key) || !IsSameTable(previous, key) || kFileKeyBytes <= key_bytes_;
    while (!cuts_.empty() && cuts_.front().ToSlice().compare(key) <= 0) {
      ends = ends || previous.compare(cuts_.front().ToSlice()) < 0;
      cuts_ = cuts_.subspan(1);
    }
    if (ends) key_bytes_ = 0;
    return ends ? kRequired : kNotRequired;
  }

  bool CanDoTrivialMove(const Slice& first, const Slice& last) override { return IsSameTable(first, last); }

 private:
  // A table that is ordered by revision gets deletes at its start and new rows at its end. One file with both would overlap all
  // the others. A file of only the new rows moves to the last level without being written again.
  bool CrossesFrontier(const Slice& previous, const Slice& key) {
    if (!IsSameTable(previous, key)) {
      frontiers_->Raise(previous);
      frontier_ = frontiers_->Raise(key);
      if (key == frontier_) frontier_.clear();
    }
    const bool crosses = !frontier_.empty() && key.compare(frontier_) > 0;
    if (crosses) frontier_.clear();
    return crosses;
  }

  const std::shared_ptr<Frontiers> frontiers_;
  const bool is_paced_;
  // That of the current table, until it is crossed.
  std::string frontier_;
  std::span<const Borrowed> cuts_ = requested_cuts;
  uint64_t file_bytes_ = 0;
  size_t key_bytes_ = 0;
};

class FileEndsFactory : public SstPartitionerFactory {
 public:
  const char* Name() const override { return "HoldfastFileEnds"; }

  std::unique_ptr<SstPartitioner> CreatePartitioner(const SstPartitioner::Context& context) const override {
    return std::make_unique<FileEnds>(frontiers_, context.is_manual_compaction);
  }

 private:
  const std::shared_ptr<Frontiers> frontiers_ = std::make_shared<Frontiers>();
};

}  // namespace

extern "C" void holdfast_shape_tables(rocksdb_options_t* options) noexcept {
  options->rep.sst_partitioner_factory = std::make_shared<FileEndsFactory>();
  if (const auto* current = options->rep.table_factory->GetOptions<BlockBasedTableOptions>()) {
    BlockBasedTableOptions table = *current;
    table.flush_block_policy_factory = std::make_shared<BlockEndsFactory>();
    options->rep.table_factory.reset(NewBlockBasedTableFactory(table));
  }
}

extern "C" void holdfast_compact_files(rocksdb_t* db, const Borrowed* names, size_t name_count, const Borrowed* cuts,
                                       size_t cut_count, int level, uint64_t file_bytes, bool is_paced, void* result,
                                       void (*fail)(void* result, bool is_conflict, Borrowed message)) noexcept {
  std::vector<std::string> inputs;
  for (const Borrowed& name : std::span(names, name_count)) inputs.emplace_back(name.data, name.size);
  CompactionOptions options;
  options.output_file_size_limit = file_bytes;
  // The compaction then runs on this thread alone.
  options.max_subcompactions = 1;
  requested_cuts = std::span(cuts, cut_count);
  is_pace_requested = is_paced;
  const Status status = db->rep->CompactFiles(options, inputs, level);
  requested_cuts = {};
  is_pace_requested = false;
  // The first is for a file that another compaction uses, and the second for one that it has replaced or moved.
  const bool is_conflict = status.IsAborted() || status.IsInvalidArgument();
  if (!status.ok()) fail(result, is_conflict, Borrowed::Of(status.ToString()));
}

// `RawTableFile` of tables.rs.
struct RawTableFile {
  Borrowed name, first_key, last_key;
  uint64_t bytes, deletions, oldest_sequence, newest_sequence;
  int level;
  bool is_in_compaction;
};

extern "C" void holdfast_table_files(rocksdb_t* db, void* list, void (*add)(void* list, const RawTableFile* file)) noexcept {
  std::vector<LiveFileMetaData> files;
  db->rep->GetLiveFilesMetaData(&files);
  for (const LiveFileMetaData& file : files) {
    const RawTableFile raw{Borrowed::Of(file.name), Borrowed::Of(file.smallestkey), Borrowed::Of(file.largestkey),
                           file.size, file.num_deletions, file.smallest_seqno, file.largest_seqno, file.level, file.being_compacted};
    add(list, &raw);
  }
}

extern "C" void holdfast_table_sizes(rocksdb_t* db, void* list,
                                     void (*add)(void* list, Borrowed path, uint64_t rows, uint64_t keys, uint64_t values,
                                                 uint64_t index, uint64_t filter)) noexcept {
  TablePropertiesCollection tables;
  if (!db->rep->GetPropertiesOfAllTables(&tables).ok()) return;
  for (const auto& [path, table] : tables) {
    add(list, Borrowed::Of(path), table->num_entries, table->raw_key_size, table->raw_value_size, table->index_size,
        table->filter_size);
  }
}
