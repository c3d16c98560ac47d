/**
 * The flags of commands whose process is a member, by go-dqlite's names (client-protocol §14.2, §14.3). Does not know what
 * they become: member-process.ts does.
 */
import { type Command, Option } from 'commander'
import { collectList } from './flag-values.js'

export interface MemberFlags {
  readonly db: string
  readonly join?: readonly string[]
  readonly dir: string
  readonly disk?: boolean
}

export function addMemberFlags(command: Command, dir: string): Command {
  return command
    .requiredOption('-d, --db <address>', 'the address that the other members know this one by')
    .option(
      '-j, --join <list>',
      'addresses of members of the cluster to join (default: none, a new cluster)',
      collectList,
    )
    .option('-D, --dir <dir>', 'data directory; this member keeps its data in DIR/ADDRESS', dir)
    .addOption(new Option('--disk').hideHelp())
}
