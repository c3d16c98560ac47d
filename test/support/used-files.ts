/** `UsedFiles` without a data directory around them. */
import { Leftovers } from '../../lib/storage/leftovers.js'
import { UsedFiles, type UsedFilesOptions } from '../../lib/storage/used-files.js'

export const usedFiles = (options: Omit<UsedFilesOptions, 'leftovers'>): UsedFiles =>
  new UsedFiles({ ...options, leftovers: new Leftovers(options) })
