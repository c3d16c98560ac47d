/** What is thrown where a buffer gets no memory, by who says it. Made by hand: under ASan such an allocation ends the process. */
export const allocationFailures = {
  V8: new RangeError('Array buffer allocation failed'),
  Node: Object.assign(new RangeError('Failed to allocate memory'), { code: 'ERR_MEMORY_ALLOCATION_FAILED' }),
}
