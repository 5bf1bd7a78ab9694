// Lets compactions give way to requests.
//
// A lower thread priority could not be raised again without privileges, and has no effect under a container's CPU limit. So a
// compaction pauses instead. Writes stall if RocksDB's own compactions fall behind, so those pause for no longer than their thread
// has been idle before.
#pragma once

#include <algorithm>
#include <chrono>
#include <thread>

class CompactionPace {
 public:
  // Called for each row that a compaction of this thread writes.
  void Step(size_t file_bytes) {
    if (++rows_ < kRowsPerCheck && file_bytes - file_bytes_ < kBytesPerCheck) return;
    rows_ = 0;
    file_bytes_ = file_bytes;
    if (credit_ < kPause || Clock::now() - resumed_ < kSlice) return;
    const Clock::time_point paused = Clock::now();
    std::this_thread::sleep_for(kPause);
    resumed_ = Clock::now();
    credit_ -= resumed_ - paused;
  }

  void Begin(bool may_fall_behind) {
    resumed_ = Clock::now();
    credit_ = may_fall_behind ? Clock::duration::max() : std::min(kCreditMax, std::min(kCreditMax, credit_) + (resumed_ - ended_));
  }

  void End() { ended_ = Clock::now(); }

 private:
  using Clock = std::chrono::steady_clock;

  // A paced compaction takes a fifth of a core.
  static constexpr Clock::duration kSlice = std::chrono::microseconds(500);
  static constexpr Clock::duration kPause = std::chrono::milliseconds(2);
  // The longest delay of a series of compactions.
  static constexpr Clock::duration kCreditMax = std::chrono::seconds(2);
  static constexpr size_t kRowsPerCheck = 64;
  static constexpr size_t kBytesPerCheck = 64 << 10;

  Clock::duration credit_{};
  Clock::time_point resumed_;
  Clock::time_point ended_;
  size_t rows_ = 0;
  size_t file_bytes_ = 0;
};
