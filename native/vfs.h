// The VFS: holds databases, captures each transaction at SQLite's commit, publishes or drops it later.
//
// Knows pages, frames, the wal-index and its locks. Does not know Raft, SQL, N-API or clients.
// Beside it: page_store.h keeps the images, sqlite_vfs.h is what SQLite calls, image.h reads and restores a whole database,
// checksum.h sums it up. Its members are in vfs.cc, vfs_commands.cc, vfs_checkpoint.cc and vfs_files.cc.
//
// Every database has two views. SPEC is what SQLite's shared wal-index header says: all transactions that SQLite has
// committed. PUB is a copy of the header as of the last published transaction. A reader that may only see what is
// replicated opens PUB as a snapshot (sqlite3_snapshot_open); nothing else needs to know that there are two.
//
//   frames   1 ………… PUB.max_frame ………… SPEC.max_frame ………… written by the open transaction
//              published            captured               (cut when it rolls back)
//
// Threads: SQLite calls the VFS from the loop and from workers, so whatever both may touch is changed behind Database's one
// mutex. It is only locked while a worker has one of the connections: otherwise there is the loop alone, and a commit
// would lock it some fifty times for nobody. Page images are read outside of it: an image is never changed or freed while
// somebody may read it, because
// frames are only written by the holder of the write lock, above SPEC, and only freed when no view in use has them.
// For the same reason they are found outside of it: main_, frames_ and newest_ never move. A worker has a low priority: one that took
// the mutex for each page would often lose its processor with it, and on a busy machine the loop would wait for hundreds of milliseconds.
//
// With a PageFile, the checkpoint moves images of published frames to the disk, also under readers. So there a frame
// is found inside the mutex, and read there if it is in memory. Main pages stay where they are. What is not published, and page 1,
// is always in memory: writing frames, capturing and applying never meet the disk.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "checksum.h"
#include "page_store.h"
#include "sqlite3.h"
#include "stable_vector.h"
#include "wal.h"

namespace vfs {

class Database;
class Image;
class PageFile;

// Pages that have left the database, and that an Image still has to read. Several may have the same one: the last frees it.
// Nothing is allocated for each: to free as many small blocks as a database has pages holds the loop.
struct KeptPages {
  static constexpr PageRef kNeverWritten = 2;  // neither in memory nor on the disk
  PageTable table;
  uint32_t count = 0;
  uint32_t highest = 0;  // none has a higher number
};

// Why a frame was refused: Options.
enum class TooBig : uint8_t { kNo, kAlone, kBesideOthers };

// An open main or WAL file.
struct File {
  sqlite3_file base;
  std::shared_ptr<Database> database;
  bool is_wal;
  uint8_t shared;  // bit per lock slot
  bool delete_requested;  // PRAGMA delete_database ran in the open write transaction
  bool delete_refused;    // and its commit had other changes
  TooBig too_big;         // the last commit was refused for its size
  // Ends of the two views when it began to read: what it looks at is one of them.
  uint32_t pub_frame;
  uint32_t spec_frame;
  uint32_t pub_pages;  // the size of the database at pub_frame
  const bool* reads_only;  // Vfs::RefuseWritesWhile
};

// A command in memory of its own.
struct Encoded {
  std::unique_ptr<uint8_t[]> bytes;
  size_t size = 0;
  uint32_t last_frame = 0;  // of the transaction
  Checksum::Change change;
};

enum class Progress : int {
  kDone = 0,         // the log is empty
  kMore = 1,         // there is more to do at once
  kSpeculative = 2,  // transactions that are not published, or a writer, are in the way
  kReaders = 3,      // readers are
};

// A mutex that costs nothing while only the loop thread comes by.
class WorkerMutex {
 public:
  // Loop thread, not inside: a worker is about to begin, or has ended.
  void AddWorker() { workers_.fetch_add(1, std::memory_order_relaxed); }
  void RemoveWorker() { workers_.fetch_sub(1, std::memory_order_relaxed); }

 private:
  friend class WorkerGuard;
  std::mutex mutex_;
  // Changes only on the loop thread and outside of it, so a guard that finds none is alone to its end; and a worker
  // finds at least itself, because it was added before it was started.
  std::atomic<uint32_t> workers_{0};
};

class WorkerGuard {
 public:
  explicit WorkerGuard(WorkerMutex& mutex)
      : locked_(mutex.workers_.load(std::memory_order_relaxed) != 0 ? &mutex.mutex_ : nullptr) {
    if (locked_ != nullptr) locked_->lock();
  }
  ~WorkerGuard() { Unlock(); }
  void Unlock() {
    if (locked_ != nullptr) locked_->unlock();
    locked_ = nullptr;
  }
  WorkerGuard(const WorkerGuard&) = delete;
  WorkerGuard& operator=(const WorkerGuard&) = delete;

 private:
  std::mutex* locked_;
};

struct Options {
  // A transaction whose FRAMES command would be larger is refused at its commit, and rolled back by SQLite.
  uint64_t command_bytes_max = 256u << 20;
  // A statement that would take the memory of all connections beyond it fails: sql_memory.h.
  // So does a transaction beyond its first MiB, while other databases have as much that is not published.
  int64_t sql_memory_bytes_max = int64_t{2} << 30;
  // Beyond the first MiB of each database that has a copy of these options. Any thread.
  std::shared_ptr<std::atomic<int64_t>> unpublished_bytes = std::make_shared<std::atomic<int64_t>>(0);
  std::shared_ptr<PageFile> page_file;  // nullptr: all images are in memory
};

// One database. Unless a member says otherwise it belongs to the loop thread.
class Database {
 public:
  Database(std::string name, const Options& options);
  ~Database();
  Database(const Database&) = delete;
  Database& operator=(const Database&) = delete;

  // --- leader
  size_t speculative() const;         // transactions captured and neither published nor dropped
  // At most so many bytes does the command of the oldest captured transaction have that was not announced yet, and now
  // is; 0: there is none. Negative: it may not share a command with others, because it makes the database smaller.
  int64_t AnnounceCaptured();
  // Size of the command of the oldest `count` captured transactions that were not taken yet; 0: not so many are there.
  size_t CapturedBytes(size_t count);
  // Writes it: a FRAMES command (raft-wire §5.1) with the last image of each page, and the checksum of the database before it.
  void TakeCaptured(uint8_t* out, size_t count);
  // Encodes the newest captured transaction ahead of time if its command has at least so many bytes. Any thread, between
  // BeginWorkerCommits and EndWorkerCommits. Not one that is announced: that may be taken and published meanwhile.
  void EncodeCaptured(size_t bytes_min);
  Encoded TakeEncoded();              // what EncodeCaptured has made, if it is the next to take; empty: nothing
  uint32_t OpenFrames() const;        // written by the open transaction so far (spilled from SQLite's cache)
  bool Publish(size_t count = 1);     // the oldest ones; false: not so many are captured
  bool DropSpeculative();             // false: somebody holds the write lock. Closes nothing: the caller has
  bool NeedsSnapshot() const;         // PUB and SPEC differ, or may at any moment
  wal::IndexHeader Published() const;
  // A worker runs a statement that commits by itself: until the end, readers must open PUB and nothing may move.
  void BeginWorkerCommits();
  void EndWorkerCommits();
  bool MayHaveUnannounced() const;  // SPEC has, or may get at any moment, a transaction that nobody can wait for yet
  bool HasUnannounced() const;      // it has one: SQLite may have shown it
  // It must be told when a worker is about to get one of the connections, and when that has given it back.
  WorkerMutex& mutex() { return mutex_; }

  // --- follower. A whole FRAMES command; nullptr or what is wrong with it. Changes nothing when it is refused.
  const char* Apply(const uint8_t* command, size_t bytes);
  // One of those: its leader had other pages before it than we have. Beside ours, its own would be no database at all.
  static constexpr char kDiverged[] = "diverged";
  // The same a part at a time, from page `from` of the command on: `*next` is where the next part begins, 0 after the
  // last, with which the transaction becomes visible. Nothing else may change the database in between.
  const char* ApplyPart(const uint8_t* command, size_t bytes, uint32_t from, uint32_t pages_max, uint32_t* next);

  // --- maintenance
  uint32_t frames() const;            // committed ones, either view
  uint32_t pages() const;             // of the committed view
  std::optional<uint64_t> checksum() const { return pub_checksum_; }  // of that view, too
  uint64_t LivePages() const;         // images held, of any age
  uint64_t PagesOnDisk() const;       // of those
  uint32_t PagesForReaders() const;   // of LivePages, older versions in the log that readers see, as far as the checkpoints have seen
  uint32_t FramesToPageOut() const;   // published ones that no checkpoint has offered to the page file yet; 0 without one
  // Moves the log into the main pages, at most so many frames of it at a time, as far as the oldest reader allows; above
  // that it frees the images that no reader can see any more. So memory is that of the database and of what readers
  // look at, however long they take; only headers and the index grow with the log until it begins again. That needs calls
  // for more frames than are written between them: else the images that are not freed yet grow with it, too.
  Progress CheckpointPart(uint32_t frames_max);
  // A database that has shrunk, transactions that are dropped and an Image that is closed leave images that nobody looks at: frees
  // at most so many of them, says how many are left.
  size_t FreeUnused(size_t images_max);
  bool Trim(size_t images_max, size_t images_kept);  // PageStore::Trim
  bool Checkpoint();                  // all of it; false: readers or speculative transactions in the way
  bool is_deleted() const;            // the committed view is what PRAGMA delete_database leaves (raft-wire §5.2)
  // The version of the schema in the page 1 that was written last, committed or not; 0 before any. Only a hint. Any thread.
  uint32_t schema_cookie() const { return schema_cookie_.load(std::memory_order_relaxed); }
  bool is_idle() const;               // no lock of any kind is held

 private:
  friend struct VfsMethods;
  friend class Image;
  friend class Restore;
  friend class Vfs;

  struct Frame {
    uint8_t header[wal::kFrameHeaderBytes];
    PageRef page;
  };
  struct Transaction {
    wal::IndexHeader header;  // as of its commit
    uint32_t first_frame, last_frame;
    bool stands_alone;  // in a command of its own
    // Of the last one of a command that is taken.
    std::optional<uint64_t> checksum{};
    Checksum::Change undo{};
  };
  // How far FreeUnseen has come.
  struct Sweep {
    std::vector<uint32_t> left;  // frames that it has yet to look at, the newest last
    std::vector<uint32_t> kept;  // those that it has looked at and not freed, the newest first
    PageTable newer;             // page number → the frame of its oldest version that is kept. A hash table is slow to free
    uint32_t pages = 0;          // in that
    uint32_t last_frame = 0;     // of the log when it began
    uint32_t again_at = 0;       // it begins again when the log has grown to this
    uint32_t for_readers = 0;    // of `kept`, older versions that a reader sees
    uint32_t known_for_readers = 0;  // those of the last time, unless there are more already
  };

  static uint32_t RandomWord();

  // --- called by SQLite through the VFS, any thread
  int ReadMain(uint64_t offset, int bytes, uint8_t* out);
  int ReadWal(uint64_t offset, int bytes, uint8_t* out);
  int WriteWal(uint64_t offset, int bytes, const uint8_t* data);
  int64_t MainBytes() const;
  int64_t WalBytes() const;
  int MapRegion(uint32_t number, bool extend, void volatile** out);
  int Lock(File* file, int first, int count, int flags);
  void UnlockAll(File* file);
  int CommitDeletion(File* file);
  uint32_t NewestFrameAtMost(uint32_t page_number) const;  // no later frame has this page, in any view that has begun
  // Wherever it is. False: the disk has failed.
  [[nodiscard]] bool ReadImage(PageRef ref, uint32_t offset, uint32_t bytes, uint8_t* out) const {
    if (IsOnDisk(ref)) return store_->ReadFromDisk(ref, offset, bytes, out);
    store_->Read(ref, offset, bytes, out);
    return true;
  }

  // --- with the mutex held
  uint8_t* RegionBase(uint32_t number);  // creates it; nullptr: no memory
  wal::IndexHeader* Headers() const { return reinterpret_cast<wal::IndexHeader*>(regions_[0].get()); }
  wal::CheckpointInfo* Info() const;
  void WriteHeader(wal::IndexHeader header);  // into both copies, SQLite's order
  bool IndexFrame(uint32_t frame, uint32_t page_number);
  void CleanIndex(uint32_t max_frame);
  uint32_t FindFrame(uint32_t page_number, uint32_t max_frame) const;  // 0: not in the WAL
  void NoteNewest(uint32_t frame, uint32_t page_number);
  bool IsDeletedIn(const wal::IndexHeader& view) const;
  void CutFrames(uint32_t count);
  bool AddFrame(uint32_t page_number, uint32_t size_pages, const uint8_t* image);
  void NoteCookie(uint32_t page_number, const uint8_t* image);
  void OnWriteUnlocked();
  void CountUnpublished();  // in Options::unpublished_bytes
  TooBig WhyNotWrite(uint64_t frames) const;  // so many in the open transaction
  bool HasReaders() const;
  // The log may begin again: nobody looks into it.
  bool IsLogUnread() const;
  // Frame `frame` is about to replace `before` as the image of a main page. True: an open image has it now.
  bool KeepForImages(uint32_t page_number, PageRef before, uint32_t frame);
  // Main pages behind so many go: to the open images that have yet to read them, else to FreeUnused.
  void CutMainPages(uint32_t pages);
  uint32_t MainPagesInUse() const;
  void LetGo(KeptPages* kept, uint32_t page_number);
  uint32_t Backfillable() const;         // the log up to here is older than what any reader may look for in the main pages
  void PageOut(uint32_t frames_max);
  void Backfill(uint32_t max_frame);
  void FreeUnseen(uint32_t frames_max);
  void ResetMarks();
  uint64_t CommandBytes(uint64_t frames) const;
  size_t CollectImages(uint32_t first_frame, uint32_t last_frame);
  uint8_t* PutCommandHead(uint32_t count, uint8_t* out) const;  // everything before the page numbers
  void PutStamp(uint8_t* command) const;
  void OnTaken(size_t count, Checksum::Change change);

  const std::string name_;
  const Options options_;
  mutable WorkerMutex mutex_;
  std::unique_ptr<PageStore> store_;
  PageTable main_;
  uint32_t main_pages_ = 1;  // size of the main file
  StableVector<Frame> frames_;
  uint8_t wal_header_[wal::kHeaderBytes] = {};
  std::vector<std::unique_ptr<uint8_t[]>> regions_;
  // Page number → the highest frame that has had it, even if that was cut since. Only behind region 0: a short log pays nothing.
  PageTable newest_;
  // SPEC as of the last commit; the shared header holds the same.
  wal::IndexHeader spec_{};
  wal::IndexHeader pub_{};
  Checksum checksum_;  // with the transactions that are taken
  std::optional<uint64_t> pub_checksum_ = 0;
  std::deque<Transaction> captured_;
  size_t announced_ = 0;  // of captured_
  size_t taken_ = 0;      // of captured_, not more than announced_
  uint32_t shared_[wal::kLocks] = {};
  File* exclusive_[wal::kLocks] = {};
  std::vector<const File*> readers_;   // files with a shared lock on a READ slot
  std::vector<Image*> open_images_;
  uint32_t backfilled_ = 0;            // frames up to here have been moved into main_, which owns their images
  uint32_t paged_out_ = 0;             // PageOut has seen the frames up to here
  Sweep sweep_;
  std::vector<PageRef> unused_;        // FreeUnused
  std::vector<KeptPages> abandoned_;   // likewise, of closed images; none is empty
  bool applying_ = false;              // ApplyPart is under way
  Checksum::Change applied_parts_;     // and has come so far
  int64_t unpublished_bytes_ = 0;      // our part of Options::unpublished_bytes
  uint32_t stated_pages_ = 0;          // the size in page 1, once the open transaction has written that
  std::atomic<uint32_t> schema_cookie_{0};
  uint32_t worker_commits_ = 0;
  Encoded encoded_;
  uint32_t applied_ = 0;         // makes every header that Apply writes unique
  std::vector<uint32_t> images_; // frames of the command being encoded, last image of each page
  std::vector<uint32_t> seen_;   // a set of page numbers, for CollectImages
};

}  // namespace vfs
