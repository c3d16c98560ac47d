/**
 * Refuses a Node.js that is too old, before anything else is loaded; knows nothing but that version. npm only warns of `engines`, and
 * an older one would start a member and stop it at the first use of something that it lacks.
 */
if (Number.parseInt(process.versions.node) < 26)
  throw new Error(`dqlite needs Node.js 26 or newer, and this is ${process.versions.node}.`)
