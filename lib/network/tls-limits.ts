/**
 * What the other end of a TLS handshake can make OpenSSL do before anybody knows who it is (decision 12). For who dials, and for
 * who is dialled. Does not know who is welcome.
 */
import type tls from 'node:tls'
import { addon } from '../addon.js'

/**
 * Who shows more fails the handshake; four certificates of ML-DSA-87 fit into the smaller. Who dials keeps OpenSSL's own limit, which is
 * also that of the server's list of authorities.
 */
const chainBytesMax = { accepting: 32 * 1024, dialling: 100 * 1024 }

/** Of a stranger's handshake OpenSSL reads its certificates, and a greeting of one record. More is padding or framing, which costs next to nothing. */
export const shownBytesMax = chainBytesMax.accepting + 16 * 1024

/** native/tls_binding.cc */
const { limitVerification } = addon as {
  readonly limitVerification: (context: unknown, chainBytesMax: number, opensslVersion: string) => void
}

/** For every handshake with this context from now on. Without one, handshakes are as safe, and as dear as Node has them. */
export function limitHandshakes(context: tls.SecureContext | undefined, side: keyof typeof chainBytesMax): void {
  limitVerification(context, chainBytesMax[side], process.versions.openssl)
}

/** What OpenSSL's codes for that mean. */
export const beyondLimits: Readonly<Record<string, string>> = {
  ERR_SSL_EXCESSIVE_MESSAGE_SIZE: `its certificates have more than ${chainBytesMax.accepting} bytes (${chainBytesMax.dialling} if it was dialled), or another message is too long`,
  ERR_SSL_LENGTH_MISMATCH:
    'a message is malformed, or a key in its certificates is compressed or of a curve without a name (`openssl ec -conv_form uncompressed -param_enc named_curve`)',
}
