/**
 * C dqlite 1.11 takes a database for the first one whose name begins with its own: `shop` that comes after `shop_log` is written
 * into that one, without a word. Knows which names that concerns, and what to say of them; does not know which version of C has
 * written a log, nor which will read it.
 */

/** A database that came after one whose name begins with its own. */
export interface PrefixPair {
  readonly name: string
  readonly longer: string
  /** Else a leader of ours has made it, and both are whole. */
  readonly isOfC: boolean
}

export const longerName = (name: string, earlier: Iterable<string>): string | undefined =>
  [...earlier].find((other) => other !== name && other.startsWith(name))

export function sayPrefixPair({ name, longer, isOfC }: PrefixPair): string {
  const pair = `database ${JSON.stringify(name)} was made after ${JSON.stringify(longer)}`
  return isOfC
    ? `${pair} by C dqlite. If that was 1.11 (1.18 is sound), it has kept both in one file, and here both are damaged: ` +
        'write nothing with members of ours, and copy the rows out of members of C (docs/migrating.md)'
    : `${pair}, and C dqlite 1.11 would write both into one file: give it this directory only after the next snapshot`
}
