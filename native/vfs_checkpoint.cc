// See vfs.h. Here: how frames become main pages, and which images are freed, beside those who read.
#include <algorithm>
#include <cassert>
#include <cstring>
#include <utility>

#include "image.h"
#include "vfs.h"

namespace vfs {

using wal::GetBigEndian32;
using wal::IndexHeader;

constexpr uint32_t kPageOutWritesMin = 1024;

// A reader of a view that ends at frame M looks for the newest version of a page among the frames up to M, except those
// that had been moved when it began, and then among the main pages. So frames up to the end of every view in use may be
// moved at any time: who began before finds them in the log, who begins later finds them in the main pages, and an image
// that a moved one replaces there is one that nobody looks for any more. The last frame stays until nobody reads.
uint32_t Database::Backfillable() const {
  // Not the last one, also after what is speculative is dropped: wal::CheckpointInfo.
  uint32_t limit = pub_.max_frame == 0 ? 0 : pub_.max_frame - 1;
  for (const File* reader : readers_) limit = std::min(limit, reader->pub_frame);
  return std::max(limit, backfilled_);
}

bool Database::KeepForImages(uint32_t page_number, PageRef before, uint32_t frame) {
  bool is_kept = false;
  for (Image* image : open_images_) {
    if (image->max_frame_ >= frame || !image->Needs(page_number)) continue;
    KeptPages& kept = image->kept_;
    if (kept.table.Get(page_number) != kNoPage) continue;  // that is what it saw when it was opened
    kept.table.Set(page_number, before == kNoPage ? KeptPages::kNeverWritten : before);
    kept.count++;
    kept.highest = std::max(kept.highest, page_number);
    is_kept = true;
  }
  return is_kept;
}

// What a later view has beyond the size of a published one was written since, and is found in the log.
uint32_t Database::MainPagesInUse() const {
  uint32_t pages = pub_.pages;
  for (const File* reader : readers_) pages = std::max(pages, reader->pub_pages);
  for (const Image* image : open_images_) pages = std::max(pages, image->pages_);
  return pages;
}

void Database::CutMainPages(uint32_t pages) {
  for (uint32_t number = main_pages_; number > pages && !open_images_.empty(); number--) {
    const PageRef ref = main_.Get(number);
    if (ref != kNoPage && KeepForImages(number, ref, UINT32_MAX)) main_.Set(number, kNoPage);
  }
  main_.CutAbove(pages, &unused_);
  main_pages_ = pages;
}

void Database::LetGo(KeptPages* kept, uint32_t page_number) {
  const PageRef ref = kept->table.Get(page_number);
  if (ref == kNoPage) return;
  kept->table.Set(page_number, kNoPage);
  kept->count--;
  const auto shares = [&](const KeptPages& other) { return other.table.Get(page_number) == ref; };
  if (ref == KeptPages::kNeverWritten || std::ranges::any_of(abandoned_, shares)) return;
  if (std::ranges::none_of(open_images_, [&](const Image* image) { return shares(image->kept_); }))
    store_->Free(ref);
}

// Ahead of Backfill, after which an image has two names; and not held up by readers, beside which the log may grow beyond
// any memory. Not an image that a later one replaces: that is freed soon.
void Database::PageOut(uint32_t frames_max) {
  assert(paged_out_ >= backfilled_);
  // One more: the last frame is moved beyond the checkpoint's part.
  const uint64_t until = std::min<uint64_t>(pub_.max_frame, uint64_t{paged_out_} + frames_max + 1);
  // To give one up, with its checksum, takes as long as to move four. Not the last one alone: Backfill does not ask again for that.
  const uint32_t writes_max = std::max(kPageOutWritesMin, frames_max / 4);
  for (uint32_t writes = 0; paged_out_ < until && (writes < writes_max || paged_out_ + 1 == pub_.max_frame); paged_out_++) {
    Frame& frame = frames_[paged_out_];
    const uint32_t number = GetBigEndian32(frame.header);
    if (frame.page == kNoPage || number == 1 || FindFrame(number, pub_.max_frame) != paged_out_ + 1) continue;
    frame.page = store_->PageOut(frame.page);
    writes += IsOnDisk(frame.page);
  }
  store_->WriteOut();
}

// Costs no copy: the image changes its owner.
void Database::Backfill(uint32_t max_frame) {
  for (; backfilled_ < max_frame; backfilled_++) {
    const Frame& frame = frames_[backfilled_];
    if (frame.page == kNoPage) continue;  // FreeUnseen was here: a later frame has the page
    // The oldest readers have gone, and the next sweep may be far off.
    if (sweep_.known_for_readers > 0) sweep_.known_for_readers--;
    if (sweep_.for_readers > 0 && backfilled_ >= sweep_.left.back()) sweep_.for_readers--;
    const uint32_t number = GetBigEndian32(frame.header);
    const PageRef before = main_.Set(number, frame.page);
    if (!KeepForImages(number, before, backfilled_ + 1) && before != kNoPage) store_->Free(before);
    main_pages_ = std::max(main_pages_, number);
  }
}

// A version of a page between two views in use, neither of which sees it, is garbage. Goes from the end of the log to its
// beginning, a part at a time, and begins again when the log has grown by as much as it has kept. Leaves out what it has
// freed before: else each time would take longer, and leave more garbage behind it.
void Database::FreeUnseen(uint32_t frames_max) {
  auto& [left, kept, newer, pages, last_frame, again_at, for_readers, known_for_readers] = sweep_;
  if (left.empty()) {
    if (spec_.max_frame < again_at) return;
    left.assign(kept.rbegin(), kept.rend());
    kept.clear();
    for (last_frame = std::max(last_frame, backfilled_); last_frame < spec_.max_frame;) left.push_back(++last_frame);
  }
  std::vector<uint32_t> of_readers, of_others{pub_.max_frame, spec_.max_frame};
  for (const File* reader : readers_) of_readers.insert(of_readers.end(), {reader->pub_frame, reader->spec_frame});
  for (const Transaction& transaction : captured_) of_others.push_back(transaction.header.max_frame);
  for (const Image* image : open_images_) of_others.push_back(image->max_frame_);
  // Not libc++'s own: see page_store.cc.
  for (auto* views : {&of_readers, &of_others}) std::ranges::sort(*views, [](auto a, auto b) { return a < b; });
  for (; !left.empty() && left.back() > backfilled_ && frames_max > 0; frames_max--, left.pop_back()) {
    const uint32_t frame = left.back();
    Frame& place = frames_[frame - 1];
    if (place.page == kNoPage) continue;
    const uint32_t number = GetBigEndian32(place.header);
    const uint64_t next_version = newer.Get(number);
    if (next_version == 0) pages++;
    const auto is_seen_by = [&](const std::vector<uint32_t>& views) {
      const auto view = std::ranges::lower_bound(views, frame);
      return view != views.end() && *view < next_version;
    };
    const bool is_read = is_seen_by(of_readers);
    if (is_read) known_for_readers = std::max(known_for_readers, ++for_readers);
    if (next_version == 0 || is_read || is_seen_by(of_others)) {
      newer.Set(number, frame);
      kept.push_back(frame);
    } else {
      store_->Free(place.page);
      place.page = kNoPage;
    }
  }
  if (!left.empty() && left.back() > backfilled_) return;
  left.clear();
  known_for_readers = std::exchange(for_readers, 0);
  again_at = spec_.max_frame + std::max<uint32_t>(wal::kRegionFrames, std::exchange(pages, 0));
  newer = {};
}

bool Database::Checkpoint() {
  const bool done = CheckpointPart(UINT32_MAX) == Progress::kDone;
  FreeUnused(SIZE_MAX);
  return done;
}

size_t Database::FreeUnused(size_t images_max) {
  const WorkerGuard guard(mutex_);
  // Where pages are scattered, each of the last ones leaves a megabyte empty.
  const uint64_t releases_max = store_->Releases() + images_max / 128 + 1;
  for (; images_max > 0 && !unused_.empty() && store_->Releases() < releases_max; images_max--) {
    store_->Free(unused_.back());
    unused_.pop_back();
  }
  if (unused_.empty()) unused_.shrink_to_fit();
  for (; images_max > 0 && !abandoned_.empty() && store_->Releases() < releases_max; images_max--) {
    KeptPages& kept = abandoned_.back();
    LetGo(&kept, kept.highest--);
    if (kept.count == 0) abandoned_.pop_back();
  }
  size_t left = unused_.size();
  for (const KeptPages& kept : abandoned_) left += kept.count;
  return left;
}

bool Database::Trim(size_t images_max, size_t images_kept) {
  const WorkerGuard guard(mutex_);
  return store_->Trim(images_max, images_kept);
}

Progress Database::CheckpointPart(uint32_t frames_max) {
  const WorkerGuard guard(mutex_);
  if (spec_.max_frame == 0) return Progress::kDone;
  if (applying_) return Progress::kSpeculative;
  if (options_.page_file != nullptr) PageOut(frames_max);
  const uint32_t movable = options_.page_file == nullptr ? frames_max : std::min(frames_max, paged_out_ - backfilled_);
  const uint32_t limit = Backfillable();
  const bool reaches = limit - backfilled_ <= movable;
  const uint32_t until = reaches ? limit : backfilled_ + movable;
  if (until > backfilled_) {
    Backfill(until);
    // Readers take the first before they look into the log, and writers of the header the second before it.
    __atomic_store_n(&Info()->backfill_attempted, backfilled_, __ATOMIC_SEQ_CST);
    __atomic_store_n(&Info()->backfilled, backfilled_, __ATOMIC_SEQ_CST);
  }
  if (!reaches) return Progress::kMore;
  if (!captured_.empty() || !IsLogUnread() || exclusive_[wal::kWriteLock] != nullptr) {
    FreeUnseen(frames_max);
    // Readers that overlap may never let the log begin again.
    if (const uint32_t pages = MainPagesInUse(); pages < main_pages_) CutMainPages(pages);
    return IsLogUnread() ? Progress::kSpeculative : Progress::kReaders;
  }
  assert(std::memcmp(&pub_, &spec_, sizeof pub_) == 0);
  assert(frames_.size() == spec_.max_frame);
  Backfill(spec_.max_frame);
  for (Image* image : open_images_) image->max_frame_ = 0;
  backfilled_ = 0;
  paged_out_ = 0;
  sweep_ = {};
  // Who reads these two outside of the mutex holds a READ lock, and now nobody does.
  newest_ = {};
  frames_.clear();
  if (frames_.capacity() > 16 * wal::kRegionFrames) frames_ = {};
  CutMainPages(spec_.pages);
  IndexHeader header = spec_;
  header.max_frame = 0;
  header.change++;
  header.salt[0]++;
  header.salt[1] = RandomWord();
  // The first frame clears region 0; until then nobody looks at it, because max_frame is 0.
  // Nobody reads, so nobody sees that the two do not fit for a moment.
  ResetMarks();
  WriteHeader(header);
  pub_ = spec_;
  return Progress::kDone;
}

}  // namespace vfs
