/**
 * The files that an App keeps in its data directory, as go-dqlite's does (client-protocol §12.2): their names, and what both the
 * App and who judges a directory conclude from the members in them. Their YAML is app/identity.ts's.
 */
import type { Server, ServerId } from '../raft/types.js'

export const infoFile = 'info.yaml'
export const clusterFile = 'cluster.yaml'
export const joinFile = 'join'
export const appFiles: readonly string[] = [infoFile, clusterFile, joinFile]

/** By the members as they were last seen. Its own id is among them only when a leader has told it: this member, with a log. */
export const wasOnlyMember = (id: ServerId | undefined, members: readonly Server[] = []): boolean =>
  members.length === 1 && members[0]!.id === id
