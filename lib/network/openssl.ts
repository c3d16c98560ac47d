/**
 * Node's modules around OpenSSL, loaded at their first use: they take 4 to 6 MB and 12 ms, which a member without TLS need not spend.
 * Knows nothing of what is done with them.
 */

export const nodeCrypto = () => process.getBuiltinModule('node:crypto')
export const nodeTls = () => process.getBuiltinModule('node:tls')
