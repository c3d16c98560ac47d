// What the dynamic symbols of a prebuilt binary must be like. Nothing else shows these faults on the machine that has built it.
// Knows the lines of `nm -D`; does not know files or compilers.

const entryPoints = ['napi_register_module_v1', 'node_api_module_get_api_version_v1']
/** zig links slow ones of its own, with other results, as soon as anything needs a `long double`. */
const ofLibc = ['memcpy', 'strlen', 'exp']

/** A sentence for each fault. */
export function faultsOfSymbols(text, libc) {
  const symbols = [...text.matchAll(/ (\w) ([^@\s]+)(@\S+)?$/gm)].map(([, kind, name, version]) => ({
    kind,
    name,
    version,
  }))
  const imported = symbols.filter(({ kind }) => kind === 'U')
  // Node's own would be called in their place: its operator new throws what our runtime cannot catch.
  const exported = symbols.filter(({ kind, name }) => !'Uwv'.includes(kind) && !entryPoints.includes(name))
  // What the glibc that it was linked with has, has a version.
  const unknown = imported.filter(({ name, version }) => libc === 'glibc' && !version && !/^(napi|uv)_/.test(name))
  return [
    ['it exports', exported.map(({ name }) => name)],
    ['its glibc lacks', unknown.map(({ name }) => name)],
    ['it does not take from libc', ofLibc.filter((wanted) => !imported.some(({ name }) => name === wanted))],
  ].flatMap(([what, names]) => (names.length === 0 ? [] : `${what} ${names.slice(0, 5).join(', ')}`))
}
