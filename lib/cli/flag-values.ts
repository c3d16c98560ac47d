/**
 * Values of flags, which arrive as text: numbers within bounds, names of a list. Knows what is refused, and that the sentence
 * names the flag. Does not know what any flag is for.
 */
import { DqliteError } from '../errors.js'
import { mayHoldKey } from '../network/key-text.js'

const uint64Max = 2n ** 64n - 1n

export const badFlag = (flag: string, text: string, mustBe: string): DqliteError =>
  new DqliteError(
    'BAD_OPTION',
    `option ${flag} ${mayHoldKey(text) ? 'looks like a key' : `is ${JSON.stringify(text)}`}; it must be ${mustBe}`,
  )

/** Throws BAD_OPTION that names the flag, as all of these. */
export function uint64(flag: string, text: string, min = 0n, max = uint64Max): bigint {
  const value = /^[0-9]{1,20}$/.test(text) ? BigInt(text) : -1n
  if (value < min || value > max) throw badFlag(flag, text, `a whole number from ${min} to ${max}`)
  return value
}

export const wholeNumber = (flag: string, text: string, min: number, max = Number.MAX_SAFE_INTEGER): number =>
  Number(uint64(flag, text, BigInt(min), BigInt(max)))

export const memberId = (flag: string, text: string): bigint => uint64(flag, text, 1n)

/** `a,b`, repeated or not, as commander collects it. */
export const collectList = (text: string, before: readonly string[] = []): readonly string[] => [
  ...before,
  ...text.split(',').map((each) => each.trim()),
]

/** `all`, or names separated by commas. */
export function chosen<Name extends string>(flag: string, text: string, names: readonly Name[], more = ''): Name[] {
  if (text === 'all') return [...names]
  return text.split(',').map((part) => {
    const name = names.find((each) => each === part)
    if (name === undefined) throw badFlag(flag, part, `all, ${more}or of ${names.join(', ')}`)
    return name
  })
}
