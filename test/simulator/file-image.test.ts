import test from 'ava'
import * as fc from 'fast-check'
import { FileImage } from '../../lib/simulator/file-image.js'

const place = fc.nat(20_000)
const step = fc.oneof(
  fc.record({
    type: fc.constant('write' as const),
    at: place,
    bytes: fc.uint8Array({ minLength: 1, maxLength: 9000 }),
  }),
  fc.record({ type: fc.constant('resize' as const), to: place }),
  fc.record({ type: fc.constant('copy' as const) }),
)

test('an image holds what a plain buffer would, and its copies what they had', async (t) => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), place, place, (steps, from, length) => {
      const image = new FileImage()
      let plain: Buffer = Buffer.alloc(0)
      const copies: { readonly copy: FileImage; readonly plain: Buffer }[] = []
      const resized = (size: number): Buffer => Buffer.concat([plain.subarray(0, size)], size)
      for (const step of steps)
        switch (step.type) {
          case 'write':
            image.write(Buffer.from(step.bytes), step.at)
            plain = resized(Math.max(plain.byteLength, step.at + step.bytes.byteLength))
            plain.set(step.bytes, step.at)
            break
          case 'resize':
            image.resize(step.to)
            plain = resized(step.to)
            break
          case 'copy':
            copies.push({ copy: image.copy(), plain: Buffer.from(plain) })
        }
      const target = Buffer.alloc(length, 0xee)
      const found = image.read(target, from)
      const expected = plain.subarray(from, from + length)
      return (
        image.toBuffer().equals(plain) &&
        found === expected.byteLength &&
        target.subarray(0, found).equals(expected) &&
        copies.every(({ copy, plain }) => copy.toBuffer().equals(plain))
      )
    }),
  )
  t.pass()
})
