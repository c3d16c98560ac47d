/** For a `Membership` that has joined, and keeps nothing on disk. */
const nothing = async (): Promise<void> => undefined

export const withoutFiles = {
  dir: '/nowhere',
  files: { isJoining: async () => false, markJoining: nothing, unmarkJoining: nothing, writeMembers: nothing },
}
