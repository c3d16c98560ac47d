/**
 * Faults to be planted, one at a time, to see that the tools notice them: a change of a source text each, the tool that
 * must fail with it, and the words in which. The text must stand in the file exactly once, so the list fails loudly when
 * the source moves on. None of this is ever part of the product.
 */
import type { Profile } from '../simulation/swarm.js'

/** What each does: probe.ts. */
export const tools = ['sim', 'paging', 'crowds', 'apps', 'core', 'crash', 'torture', 'reads', 'fuzz', 'direct'] as const
export type Tool = (typeof tools)[number]

export interface PlantedFault {
  readonly name: string
  /** Below lib/, or below native/ if it is C++. */
  readonly file: string
  readonly replace: string
  readonly by: string
  readonly tool: Tool
  /** For `core`: laid over each seed, where the general mixture meets the fault too rarely. */
  readonly profile?: Profile
  /** What the tool says. */
  readonly notices: RegExp
}

export const isNative = ({ file }: PlantedFault): boolean => file.endsWith('.cc')
/** From the root of the project. */
export const pathOf = (fault: PlantedFault): string => `${isNative(fault) ? 'native' : 'lib'}/${fault.file}`

const lost =
  /acknowledged|is lost|log matching|leader completeness|committed|no serial order|differ|was seen with|promised|both lead/
const anyStart = /acknowledged|starts with|vanished|damaged|missing|promised|nobody has written|differ|are not what/

const planted: readonly PlantedFault[] = [
  // ------------------------------------------------------------------------------------------------------- Raft
  {
    name: 'votes twice in a term',
    file: 'raft/candidate.ts',
    replace: 'if (!preVote && core.votedFor !== undefined && core.votedFor !== from.id) return false',
    by: '',
    tool: 'sim',
    // The core asserts that a vote is given once in a term.
    notices: /both lead|promised|one vote in a term/,
  },
  {
    name: 'votes for a candidate with a shorter log',
    file: 'raft/candidate.ts',
    replace: 'return last.term > lastTerm || (last.term === lastTerm && last.index >= lastIndex)',
    by: 'return last.term + lastTerm + last.index + lastIndex >= 0',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'commits with one less than a majority',
    file: 'raft/leader.ts',
    replace: 'const index = matches[majorityOf(matches.length) - 1] ?? 0',
    by: 'const index = matches[Math.max(0, majorityOf(matches.length) - 2)] ?? 0',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'commits only what every voter has',
    file: 'raft/leader.ts',
    replace: 'const index = matches[majorityOf(matches.length) - 1] ?? 0',
    by: 'const index = matches.at(-1) ?? 0',
    tool: 'sim',
    notices: /liveness: after \d+ calm seconds without/,
  },
  {
    name: 'never cuts its log in memory',
    file: 'raft/raft.ts',
    replace: 'core.log.trim(Math.min(last.index - trailing, core.lastPersisted))',
    by: '',
    tool: 'sim',
    notices: /keeps its log from/,
  },
  {
    name: 'commits entries of earlier terms by counting replicas',
    file: 'raft/leader.ts',
    replace: 'if (index > core.commitIndex && core.log.termAt(index) === core.term) commitTo(core, index)',
    by: 'if (index > core.commitIndex) commitTo(core, index)',
    tool: 'core',
    notices: /by counting \(dissertation §3\.6\.2\)/,
  },
  {
    name: 'takes its own log for durable',
    file: 'raft/leader.ts',
    replace: 'const match = id === core.id ? core.lastPersisted :',
    by: 'const match = id === core.id ? core.log.lastIndex :',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'takes entries from the leader of a past term',
    // This and the next as a follower only: in other roles the core's own assertion would speak before the tool.
    file: 'raft/follower.ts',
    replace: 'if (message.term < core.term) {\n    // Never 0',
    by: "if (message.term < core.term && core.state !== 'follower') {\n    // Never 0",
    tool: 'core',
    notices: /follows \d+ in term \d+, whose leader is/,
  },
  {
    name: 'takes a snapshot from the leader of a past term',
    file: 'raft/follower.ts',
    replace: '= snapshot\n  if (message.term < core.term) {',
    by: "= snapshot\n  if (message.term < core.term && core.state !== 'follower') {",
    tool: 'core',
    notices: /follows \d+ in term \d+, whose leader is/,
  },
  {
    name: 'counts acknowledgements of a past term',
    file: 'raft/leader.ts',
    replace: ' || message.term < core.term) return',
    by: ') return',
    tool: 'core',
    notices: /believes an answer of a past term/,
  },
  {
    name: 'counts votes of a past term',
    file: 'raft/candidate.ts',
    replace: 'message.term < expected || ',
    by: '',
    tool: 'core',
    notices: /leads term \d+ with \d+ durable votes/,
  },
  {
    name: 'does not look at the entry before',
    file: 'raft/follower.ts',
    replace: 'if (prev.index > core.commitIndex && log.termAt(prev.index) !== prev.term) {',
    by: 'if (prev.index > log.lastIndex) {',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'keeps entries that contradict the leader',
    file: 'raft/follower.ts',
    replace: 'if (holds(core, entry)) continue',
    by: 'if (holds(core, entry) || entry.index <= log.lastIndex) continue',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'cuts its log for entries that come a second time',
    file: 'raft/follower.ts',
    replace: 'if (holds(core, entry)) continue',
    by: 'if (holds(core, entry) && entry.index <= core.commitIndex) continue',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'believes in a commit index beyond what it was sent',
    file: 'raft/follower.ts',
    replace: 'Math.min(message.commitIndex, covered))',
    by: 'message.commitIndex)',
    tool: 'core',
    notices: /for committed; it was told/,
  },
  {
    name: 'tells a commit index beyond what it sends',
    file: 'raft/leader.ts',
    replace: 'Math.min(core.commitIndex, covered)',
    by: 'core.commitIndex',
    tool: 'core',
    notices: /tells commit index \d+ in a message that ends at/,
  },
  {
    name: 'believes a C member that speaks of its stale tail',
    file: 'raft/leader.ts',
    replace: '!progress.mayBeC || progress.holdsBarrier',
    by: 'true',
    tool: 'core',
    profile: 'members like C',
    notices: /commits/,
  },
  {
    name: 'applies what its disk does not have',
    file: 'raft/follower.ts',
    replace: 'const index = Math.min(core.knownCommitIndex, core.lastPersisted)',
    by: 'const index = Math.min(core.knownCommitIndex, core.log.lastIndex)',
    tool: 'sim',
    notices: /hands out \d+ as a follower; its disk ends at/,
  },
  {
    name: 'acknowledges entries before they are durable',
    file: 'raft/follower.ts',
    replace: 'if (covered <= core.lastPersisted) acceptAppend(core, to, covered)',
    by: 'if (covered > 0) acceptAppend(core, to, covered)',
    tool: 'sim',
    notices: /acknowledges|durable only|is lost|acknowledged/,
  },
  // ----------------------------------------------------------------------------------------------------- driver
  {
    name: 'says that entries are durable while they are written',
    file: 'node/persister.ts',
    replace: 'this.#options.directory.log.append(entries).then(',
    by: 'void this.#options.directory.log.append(entries).catch(() => undefined); Promise.resolve().then(',
    tool: 'sim',
    notices: lost,
  },
  {
    name: 'does not store term and vote',
    file: 'node/persister.ts',
    replace: 'if (vote !== undefined) await metadata.save(vote)',
    by: 'if (vote !== undefined) void metadata',
    tool: 'sim',
    notices: /its disk says term/,
  },
  {
    name: 'sends its vote while it is being written',
    file: 'node/persister.ts',
    replace: 'if (vote !== undefined) await metadata.save(vote)',
    by: 'if (vote !== undefined) void metadata.save(vote).catch(() => undefined)',
    tool: 'sim',
    notices: /its disk says|promised|both lead/,
  },
  {
    name: 'stores entries while their term is being written',
    file: 'node/persister.ts',
    replace: 'if (vote !== undefined) await metadata.save(vote)',
    by: 'if (vote?.votedFor !== undefined) await metadata.save(vote); else if (vote) metadata.save(vote).catch(() => undefined)',
    tool: 'sim',
    notices: /before its term/,
  },
  {
    name: 'forgets to truncate its disk',
    file: 'node/persister.ts',
    replace: 'if (truncateAfter !== undefined) await log.truncateAfter(truncateAfter)',
    by: '',
    tool: 'sim',
    notices: /entries follow the end of the log/,
  },
  {
    name: 'releases a held response early',
    file: 'node/raft-driver.ts',
    replace: 'if (index <= this.#raft.lastApplied) return release(undefined)',
    by: 'if (index > 0) return release(undefined)',
    tool: 'sim',
    notices: /released early/,
  },
  {
    name: 'confirms responses when leadership is lost',
    file: 'node/pipeline.ts',
    replace: 'for (const { release } of held) release(error())',
    by: 'for (const { release } of held) release(undefined)',
    tool: 'sim',
    notices: /released early|is lost/,
  },
  {
    name: 'keeps speculative pages of a lost leadership',
    file: 'node/raft-driver.ts',
    replace: '.then(() => this.#options.stateMachine.dropSpeculative())',
    by: '',
    tool: 'sim',
    // The last: in its next term it proposes what it has kept, in the place of what it answers.
    notices: /the databases of .* differ|is being written here|is in no entry/,
  },
  {
    name: 'serves reads before it has applied what was acknowledged',
    file: 'node/raft-driver.ts',
    replace: 'return this.#leading !== undefined && this.#raft.lastApplied < this.#leading.shownIndex',
    by: 'return false',
    tool: 'sim',
    notices: /is being written here|shows \d+ too early|no serial order|was seen with/,
  },
  {
    name: 'installs a snapshot without its content',
    file: 'node/snapshot-keeper.ts',
    replace:
      'await stateMachine.restore(this.#options.pages?.paced(stored.content, { waits: true }) ?? stored.content)',
    by: 'void stored.content',
    tool: 'sim',
    notices: /the databases of .* differ/,
  },
  {
    name: 'keeps the old log when it installs a snapshot',
    file: 'node/snapshot-keeper.ts',
    replace: 'await directory.log.reset(index + 1)',
    by: '',
    tool: 'sim',
    notices: /entries follow the end of the log/,
  },
  {
    name: 'compacts its log up to its end',
    file: 'node/snapshot-keeper.ts',
    replace: 'await directory.log.compact(applied - trailing + 1)',
    by: 'await directory.log.compact(applied + 1_000_000)',
    tool: 'sim',
    notices: /starts with snapshot \d+, had|is not in the log any more/,
  },
  // ------------------------------------------------------------------------------------------------------ reads
  {
    name: 'answers reads after its lease has ended',
    file: 'node/raft-driver.ts',
    replace: 'return this.#options.clock() < this.#raft.leaseUntil',
    by: 'return true',
    tool: 'reads',
    notices: /no stale read: lease: a stale read/,
  },
  {
    name: "answers a read as a follower before it has reached the leader's position",
    file: 'node/following.ts',
    replace: 'if (isOnItsWay && lastApplied < waiter.index) return',
    by: 'if (isOnItsWay && lastApplied < 0) return',
    tool: 'sim',
    notices: /no serial order|is lost|the watcher/,
  },
  {
    name: 'tells a watcher of a change before it is committed',
    file: 'node/handlers.ts',
    replace: 'this.#replicator.hold(tip, (error)',
    by: 'this.#replicator.hold(0, (error)',
    tool: 'sim',
    notices: /the watcher has not heard/,
  },
  {
    name: 'permits reads for longer than its lease',
    file: 'node/raft-driver.ts',
    replace: "else if (readConsistency === 'lease') until = leaseUntil",
    by: "else if (readConsistency === 'lease') until = Infinity",
    tool: 'reads',
    notices: /no stale read: lease: a stale read/,
  },
  {
    name: 'answers direct reads after the lease has ended',
    file: 'direct_requests.cc',
    replace: '!(BootTimeMs() < permit_->until_ms)',
    by: 'false',
    tool: 'direct',
    notices: /CHECK\(has_lease/,
  },
  {
    name: 'answers strict reads without asking a majority',
    file: 'node/raft-driver.ts',
    replace: 'return this.#raft.leaseUntil === Infinity',
    by: 'return true',
    tool: 'reads',
    notices: /no stale read: readIndex: a stale read/,
  },
  // ------------------------------------------------------------------------------------------- gateway, executor
  {
    name: 'takes writes without end',
    file: 'node/pipeline.ts',
    replace:
      'this.#uncommitted.length >= this.#limits.pipelineEntriesMax || this.#uncommittedBytes >= this.#window.bytes',
    by: 'this.#window.bytes < 0',
    tool: 'sim',
    notices: /leads with \d+ uncommitted entries/,
  },
  {
    name: 'never forgets a client',
    file: 'node/gateway.ts',
    replace: 'this.#gateways.delete(gateway)',
    by: 'undefined',
    tool: 'sim',
    notices: /clients; the limit is/,
  },
  {
    name: 'answers writes without waiting for their commit',
    file: 'node/answer-gate.ts',
    replace: 'return this.#dependsOn <= this.#replicator.lastApplied && this.#isProven()',
    by: 'return true',
    tool: 'sim',
    notices: /released early|is lost|no serial order|was seen with/,
  },
  {
    name: 'answers direct writes one entry before their commit',
    file: 'direct_writes.cc',
    replace: 'held_.front().index <= index',
    by: 'held_.front().index <= index + 1',
    tool: 'direct',
    notices: /writers\.answers == committed/,
  },
  {
    name: 'lets reads show what is not committed',
    file: 'node/lane.ts',
    replace: 'this.tip = index\n',
    by: 'void index\n',
    tool: 'sim',
    notices: /an answer shows \d+ too early/,
  },
  {
    name: 'lets two transactions write at once',
    file: 'node/lane.ts',
    replace: 'if (this.holder !== undefined || this.#reservation.isTaken) return false',
    by: 'if (this.#reservation.isTaken) return false',
    tool: 'sim',
    notices: /released early: \d+ is in no entry/,
  },
  {
    name: 'answers the next client with what is left of the last',
    file: 'node/gateway.ts',
    replace: 'socket.write(out[0]!)\n',
    by: '{ socket.write(out[0]!); if (out[0]!.length === 24) socket.write(out[0]!) }\n',
    tool: 'sim',
    notices: /a client got BAD_RESPONSE|released early: \d+ is in no entry/,
  },
  {
    name: 'tells that nothing happened when nobody knows',
    file: 'node/raft-driver.ts',
    replace: 'this.#pipeline.abandon(leadershipLost)',
    by: 'this.#pipeline.abandon(notLeader)',
    tool: 'sim',
    notices: /twice|that failed|was seen|nobody appended/,
  },
  // ------------------------------------------------------------------------------------------------ databases, VFS
  {
    name: 'forgets some entries of a follower',
    file: 'node/state-machine.ts',
    replace: 'const { walFrames, isDeleted } = database.apply(entry.data)',
    by: 'if (entry.index % 16 === 5) return\n    const { walFrames, isDeleted } = database.apply(entry.data)',
    tool: 'sim',
    notices: /differ|not what they were|stops taking part|was seen/,
  },
  {
    name: 'does not drop speculative pages',
    file: 'engine/database.ts',
    replace: "assert(this.#native.dropSpeculative(), 'a connection is writing')",
    by: '',
    tool: 'sim',
    notices: /is being written here/,
  },
  {
    name: 'does not publish the newest transaction',
    file: 'engine/database.ts',
    replace: "assert(this.#native.publish(count), 'so many are not captured')",
    by: 'if (this.speculative > count) this.#native.publish(count)',
    tool: 'sim',
    notices: /differ|stops taking part|no serial order|was seen/,
  },
  {
    name: 'moves frames that a reader still needs into the main pages',
    file: 'vfs.cc',
    replace: '  for (const File* reader : readers_) limit = std::min(limit, reader->pub_frame);\n',
    by: '',
    tool: 'fuzz',
    notices: /a reader sees something else/,
  },
  {
    name: 'frees page images that a reader still needs',
    file: 'vfs.cc',
    replace:
      '  for (const File* reader : readers_) views.insert(views.end(), {reader->pub_frame, reader->spec_frame});\n',
    by: '',
    tool: 'fuzz',
    notices: /a reader sees something else/,
  },
  {
    name: 'begins the log again while somebody reads it',
    file: 'vfs.cc',
    replace: 'if (!captured_.empty() || !IsLogUnread() ||',
    by: 'if (!captured_.empty() ||',
    tool: 'fuzz',
    notices: /a reader sees something else|Checkpoint\(\) == is_unread/,
  },
  {
    name: 'leaves the last page out of what is replicated',
    file: 'vfs.cc',
    replace: '  std::reverse(images_.begin(), images_.end());\n',
    by: '  std::reverse(images_.begin(), images_.end());\n  if (images_.size() > 2) images_.pop_back();\n',
    tool: 'fuzz',
    notices: /== follower\.Image\(\)/,
  },
  {
    name: 'does not truncate the database of a follower',
    file: 'vfs.cc',
    replace: 'size = GetBigEndian32(images + static_cast<uint64_t>(i) * kPageBytes + 28);',
    by: 'size = std::max(size, GetBigEndian32(images + static_cast<uint64_t>(i) * kPageBytes + 28));',
    tool: 'fuzz',
    notices: /== follower\.Image\(\)/,
  },
  {
    name: 'keeps the pages that the database no longer has',
    file: 'vfs.cc',
    replace: '  main_.CutAbove(spec_.pages, &unused_);\n',
    by: '',
    tool: 'fuzz',
    notices: /LivePages\(\) <= leader->pages\(\)/,
  },
  {
    name: 'commits what came before a rowid of a wrong type',
    file: 'statement.cc',
    replace: 'dqlite_keeps_changes(handle_) != 0',
    by: 'dqlite_keeps_changes(handle_) != 0 || code == SQLITE_MISMATCH',
    tool: 'fuzz',
    notices: /the writer sees something else than plain SQLite/,
  },
  {
    name: 'gives the write lock to two connections',
    file: 'vfs.cc',
    replace: 'if (exclusive_[slot] != nullptr && exclusive_[slot] != file) return SQLITE_BUSY;',
    by: 'if (exclusive_[slot] != nullptr && exclusive_[slot] != file && slot != wal::kWriteLock) return SQLITE_BUSY;',
    tool: 'fuzz',
    notices: /a second writer gets "" \/ "database is locked"/,
  },
  // ----------------------------------------------------------------------------------------------------- storage
  {
    name: 'does not sync term and vote',
    file: 'storage/metadata-store.ts',
    replace: '      await file.dataSync()\n',
    by: '',
    tool: 'sim',
    notices: /it had promised term|entries of term|its disk says/,
  },
  {
    name: 'writes term and vote over the last good ones',
    file: 'storage/metadata-store.ts',
    replace: 'const slot = metadataSlot(metadata.version)',
    by: 'const slot = 1 as 1 | 2',
    tool: 'crash',
    notices: /metadata1 is damaged: it holds version \d+, which belongs to metadata2/,
  },
  {
    name: 'says that entries are durable when they are queued',
    file: 'storage/segment-writer.ts',
    replace: '    if (last === undefined) return Promise.resolve()\n    const promise',
    by: '    if (last === undefined) return Promise.resolve()\n    this.#pump()\n    if (last.length > 0) return Promise.resolve()\n    const promise',
    tool: 'crash',
    notices: anyStart,
  },
  // ------------------------------------------------------------------------------------- full and failing disks
  {
    name: 'acknowledges although the write failed',
    file: 'storage/segment-writer.ts',
    replace: 'if (!isNoRoom(cause)) return done(cause)',
    by: 'if (!isNoRoom(cause)) return done()',
    tool: 'sim',
    notices: /acknowledged|starts|damaged|nobody has written/,
  },
  {
    name: 'takes what found no room for written',
    file: 'storage/segment-writer.ts',
    replace: 'if (this.#failed === undefined) this.#submit(write, slab, length, position, done)',
    by: 'if (this.#failed === undefined) done()',
    tool: 'sim',
    notices: /acknowledged|starts|damaged|nobody has written|stops taking part/,
  },
  {
    name: 'stops when there is no room for a segment',
    file: 'storage/spare-pool.ts',
    replace: 'if (isNoRoom(cause) && !this.#room.isClosed) {',
    by: 'if (isNoRoom(cause) && this.#room.isClosed) {',
    tool: 'sim',
    notices: /because its disk is full/,
  },
  {
    name: 'never notices that there is room again',
    file: 'storage/room.ts',
    replace: '        this.#isFull = false\n',
    by: '',
    tool: 'sim',
    notices: /liveness/,
  },
  {
    name: 'goes on after its disk has failed',
    file: 'node/raft-driver.ts',
    replace: '    if (this.#dying !== undefined) return true\n',
    by: "    if (error instanceof DqliteError && error.code === 'DISK_FAILED') return true\n",
    tool: 'sim',
    notices: /liveness: after \d+ calm seconds/,
  },
  {
    name: 'does not sync a file before it is renamed',
    file: 'storage/disk.ts',
    replace: '    await file.sync()\n    await file.close()\n    await disk.rename',
    by: '    await file.close()\n    await disk.rename',
    tool: 'crash',
    notices: anyStart,
  },
  {
    name: 'does not sync the directory after a rename',
    file: 'storage/disk.ts',
    replace: '    throw error\n  }\n  await disk.syncDirectory(dir)',
    by: '    throw error\n  }',
    tool: 'crash',
    notices: anyStart,
  },
  {
    name: 'does not sync the name of a new segment',
    file: 'storage/spare-pool.ts',
    replace: '      await this.#disk.syncDirectory(this.#dir)\n    } catch (error) {',
    by: '    } catch (error) {',
    tool: 'crash',
    notices: anyStart,
  },
  {
    name: 'does not sync the name of a new directory',
    file: 'directories.ts',
    replace: '    await calls.syncName(each)\n',
    by: '',
    tool: 'crash',
    notices: anyStart,
  },
  {
    name: 'believes what it reads of a write that failed',
    file: 'storage/repair.ts',
    replace: '        await writeAll(file, content, 0)\n',
    by: '',
    tool: 'sim',
    notices: /acknowledged|starts with|damaged/,
  },
  {
    name: 'removes the segments of a tail in any order',
    file: 'storage/log-store.ts',
    replace:
      'this.#disk.unlink(path.join(this.#dir, segment.name)))\n    await this.#disk.syncDirectory(this.#dir)\n    this.#segments.pop()',
    by: 'this.#disk.unlink(path.join(this.#dir, segment.name)))\n    this.#segments.pop()',
    tool: 'crash',
    notices: anyStart,
  },
  {
    name: 'believes entries that fail their checksum',
    file: 'storage/segment.ts',
    replace: "if (crc !== batch.dataCrc) return torn(offset, 'the data of a batch fails its checksum')",
    by: '',
    tool: 'crash',
    notices: /nobody has written|not what they were/,
  },
  {
    name: 'takes damage in an open segment for an interrupted write',
    file: 'storage/segment.ts',
    replace: "!isTailZero && isWrittenLater(bytes, view, offset, crc32) ? 'durable' : 'torn'",
    by: "'torn'",
    tool: 'sim',
    notices: /had acknowledged entry/,
  },
  {
    name: 'loses the end of an open segment when it closes it',
    file: 'storage/segment-writer.ts',
    replace: 'file.truncate(open.used)',
    by: 'file.truncate(Math.max(8, open.used - 8))',
    tool: 'sim',
    notices: /acknowledged|damaged|starts/,
  },
  {
    name: 'skips the entry that has waited for room for pages',
    file: 'node/applier.ts',
    replace: 'await this.#options.pages!.whenRoom()',
    by: 'await this.#options.pages!.whenRoom(); onApplied(this.#queue.shift()!.index, 0)',
    tool: 'paging',
    notices: /the databases of .* differ/,
  },
  {
    name: 'never looks again for room for pages',
    file: 'node/page-keeper.ts',
    replace: 'room.addPreparer(() => Promise.resolve(file.findRoom()))',
    by: '',
    tool: 'paging',
    notices: /liveness/,
  },
  {
    name: 'says that a batch has not happened, whose commit is in the log',
    file: 'node/batch.ts',
    replace: '  fail(error: unknown): void {',
    by: "  fail(error: unknown): void { if (this.#stage === 'commit') return this.#client.failure(errorKinds.NOT_LEADER.wire, 'not leader');",
    tool: 'crowds',
    notices: /twice|that failed|before it appended/,
  },
  {
    name: 'answers a batch that only reads before what it has seen is committed',
    file: 'node/database-handle.ts',
    replace: 'this.#responder?.holdsAnswers === true || this.#gate.mayLeave()',
    by: '(this.#responder?.isRepeatable === true && !this.#gate.hasAppended) || this.#gate.mayLeave()',
    tool: 'crowds',
    notices: lost,
  },
  {
    name: 'takes the view of a transaction for that of the one before',
    file: 'node/view-keeper.ts',
    replace: 'this.#viewTip = undefined',
    by: '',
    tool: 'crowds',
    notices: lost,
  },
  {
    name: 'shows a transaction that is expected to read only what is not committed',
    file: 'node/view-keeper.ts',
    replace: 'connection.openCommitted()',
    by: '',
    tool: 'crowds',
    notices: lost,
  },
  {
    name: 'does not store the key of a transaction',
    file: 'client/once.ts',
    replace: 'await tx.exec(insertKey, [key, now, anyTransaction, textOf(value)])',
    by: '',
    tool: 'crowds',
    notices: /twice|before it appended/,
  },

  // ---------------------------------------------------------------------------------------------------- roles
  {
    name: 'gives a vote to who has everything, without a look at its disk',
    file: 'raft/configuration-change.ts',
    replace: 'if (progress.matchIndex === core.log.lastIndex) appendEntry',
    by: 'if (progress.matchIndex < 0) appendEntry',
    tool: 'apps',
    notices: /no client is served/,
  },
  {
    name: 'counts on a voter whose disk has stalled',
    file: 'app/membership.ts',
    replace: 'standsStill(health) && state.id !==',
    by: 'standsStill(undefined) && state.id !==',
    tool: 'apps',
    notices: /voters are not those wanted/,
  },
  {
    name: 'does not tell the leader that its disk has stalled',
    file: 'node/disk-health.ts',
    replace: 'return { isFull, isSlow, isStalled }',
    by: 'return { isFull, isSlow, isStalled: false }',
    tool: 'apps',
    notices: /voters are not those wanted/,
  },
  {
    name: 'gives roles to and fro',
    file: 'app/roles.ts',
    replace: 'standbys.length > targets.standbys',
    by: 'standbys.length >= targets.standbys',
    tool: 'apps',
    notices: /no rest/,
  },

  // ---------------------------------------------------------------------------------------------------- network
  {
    name: 'believes entries that were damaged on the way',
    file: 'codec/peer-protocol.ts',
    replace: 'if (this.#dataCrc !== payloadCrc)',
    by: 'if (payload.length < 0)',
    tool: 'sim',
    notices: /has not sent/,
  },
  {
    name: 'believes messages that were damaged on the way',
    file: 'codec/peer-protocol.ts',
    replace: 'else if (crc32(header, 0, at, crc) !== stated)',
    by: 'else if (header.length < 0)',
    tool: 'sim',
    notices: /has not sent/,
  },
]

/** Those of them that clients of real processes must notice as well, by name. */
const tortured: Readonly<Record<string, RegExp>> = {
  'commits with one less than a majority': /incompatible-order|lost-|nonlinearizable|realtime|different-copies/,
  'answers writes without waiting for their commit': /incompatible-order|lost-|nonlinearizable|realtime/,
  'lets reads show what is not committed': /incompatible-order|lost-|nonlinearizable|realtime|G1a|unwritten/,
}

/** And those that the simulator must: by what its clients saw, or by the lease that is left. */
const simulated: Readonly<Record<string, RegExp>> = {
  'answers reads after its lease has ended': /no serial order/,
  'permits reads for longer than its lease': /stale reads: .* may answer reads of term/,
  'answers strict reads without asking a majority': /no serial order/,
}

const againFor = (tool: Tool, notices: Readonly<Record<string, RegExp>>): PlantedFault[] =>
  planted.filter(({ name }) => name in notices).map((fault) => ({ ...fault, tool, notices: notices[fault.name]! }))

export const plantedFaults: readonly PlantedFault[] = [
  ...planted,
  ...againFor('sim', simulated),
  ...againFor('torture', tortured),
]
