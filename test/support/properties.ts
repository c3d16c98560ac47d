/** What property tests share. */
import * as fc from 'fast-check'

/** For `fc.assert`: what a property has thrown goes into the message. It would be its `cause`, which ava does not show. */
export const tellingWhy = { noDefaultPlugins: true, plugins: [fc.defaultReporter({ includeErrorInReport: true })] }
