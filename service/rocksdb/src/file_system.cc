// A file system that repeats the operations that find the disk full.
//
// RocksDB stops for good when a write to its write-ahead log fails, so it must not see that error. A failed sync is passed on,
// because the kernel may have dropped the data by then.

#include "rocksdb/file_system.h"

#include <cerrno>
#include <cstring>

#include "ffi.h"

namespace {

using namespace rocksdb;

// Returns whether to attempt a write. It may block.
using Permit = bool (*)(Borrowed path, uint64_t offset, uint64_t bytes, bool is_compaction, bool has_failed);

// One each for the log, the state and a state that is being rebuilt, so that a flush that waits holds up no other.
constexpr int kFlushThreads = 3;

bool IsFull(const IOStatus& status) {
  return status.IsNoSpace() || (!status.ok() && status.ToString().ends_with(std::strerror(EDQUOT)));
}

class GuardedFile : public FSWritableFileOwnerWrapper {
 public:
  GuardedFile(std::unique_ptr<FSWritableFile> file, const std::string& path, Permit permit)
      : FSWritableFileOwnerWrapper(std::move(file)), path_(path), permit_(permit) {}

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    const uint64_t offset = target()->GetFileSize(options, debug);
    const bool is_compaction = options.io_activity == Env::IOActivity::kCompaction;
    bool has_failed = false;
    while (permit_(Borrowed::Of(path_), offset, data.size(), is_compaction, has_failed)) {
      IOStatus status = has_failed ? Repeat(data, offset, options, debug) : target()->Append(data, options, debug);
      if (!IsFull(status)) return status;
      has_failed = true;
    }
    // RocksDB discards a compaction with such an error, and goes on. Its own code for a full disk would start a recovery.
    IOStatus status = IOStatus::IOError("No space left on device", path_);
    status.SetRetryable(is_compaction);
    return status;
  }

  IOStatus Append(const Slice& data, const IOOptions& options, const DataVerificationInfo&, IODebugContext* debug) override {
    return Append(data, options, debug);
  }

  // A table file would preallocate its largest possible size, which may be all the free space.
  void PrepareWrite(size_t offset, size_t bytes, const IOOptions& options, IODebugContext* debug) override {
    if (!path_.ends_with(".sst")) target()->PrepareWrite(offset, bytes, options, debug);
  }

 private:
  // The failed attempt may have written a part, which this overwrites with the same bytes.
  IOStatus Repeat(const Slice& data, uint64_t offset, const IOOptions& options, IODebugContext* debug) {
    IOStatus status = target()->PositionedAppend(data, offset, options, debug);
    // The file has this length already. The call moves the position of the next append there.
    return status.ok() ? target()->Truncate(offset + data.size(), options, debug) : status;
  }

  const std::string path_;
  const Permit permit_;
};

class GuardedFileSystem : public FileSystemWrapper {
 public:
  explicit GuardedFileSystem(Permit permit) : FileSystemWrapper(FileSystem::Default()), permit_(permit) {}

  const char* Name() const override { return "GuardedFileSystem"; }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options, std::unique_ptr<FSWritableFile>* file,
                           IODebugContext* debug) override {
    IOStatus status = Retry(path, [&] { return target()->NewWritableFile(path, options, file, debug); });
    if (status.ok()) *file = std::make_unique<GuardedFile>(std::move(*file), path, permit_);
    return status;
  }

  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& options, IODebugContext* debug) override {
    return Retry(to, [&] { return target()->RenameFile(from, to, options, debug); });
  }

  IOStatus LinkFile(const std::string& from, const std::string& to, const IOOptions& options, IODebugContext* debug) override {
    return Retry(to, [&] { return target()->LinkFile(from, to, options, debug); });
  }

  IOStatus NewLogger(const std::string& path, const IOOptions& options, std::shared_ptr<Logger>* logger,
                     IODebugContext* debug) override {
    return Retry(path, [&] { return target()->NewLogger(path, options, logger, debug); });
  }

 private:
  template <typename Operation>
  IOStatus Retry(const std::string& path, Operation operation) {
    IOStatus status = operation();
    while (IsFull(status) && permit_(Borrowed::Of(path), 0, 0, false, true)) status = operation();
    return status;
  }

  const Permit permit_;
};

}  // namespace

extern "C" void holdfast_guard_writes(rocksdb_options_t* options, Permit permit) noexcept {
  // Never destroyed, because background threads may use it until the process ends.
  static Env* const env = NewCompositeEnv(std::make_shared<GuardedFileSystem>(permit)).release();
  env->IncBackgroundThreadsIfNeeded(kFlushThreads, Env::Priority::HIGH);
  options->rep.env = env;
}
