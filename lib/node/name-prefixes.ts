/**
 * C dqlite 1.11 takes a database for the first one whose name begins with its own: `shop` that comes after `shop_log` is written
 * into that one, without a word. Knows which names that concerns, and what to say of them; does not know which version of C has
 * written a log, nor which will read it.
 */

export const isTakenFor = (name: string, other: string): boolean => other.length > name.length && other.startsWith(name)

const pair = (name: string, longer: string): string =>
  `database ${JSON.stringify(name)} was made after ${JSON.stringify(longer)}`

export const sayMadeByC = (name: string, longer: string): string =>
  `${pair(name, longer)} by C dqlite. If that was 1.11 (1.18 is sound), it has kept both in one file, and here both are damaged: ` +
  'write nothing with members of ours, and copy the rows out of members of C (docs/migrating.md)'

export const sayMadeByOurs = (name: string, longer: string): string =>
  `${pair(name, longer)}, and C dqlite 1.11 would write both into one file: give it this directory only after the next snapshot`
