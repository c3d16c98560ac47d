/**
 * A member's handshake with itself, in memory: OpenSSL has more reasons to refuse a certificate than anybody could list, and tells them
 * only there. Knows both ends as they are in earnest; does not know what follows from a refusal.
 */
import type { Socket } from 'node:net'
import { duplexPair } from 'node:stream'
import type { Trial } from './credentials.js'
import { TlsAcceptor } from './tls-acceptor.js'
import { explain, tlsDial, whyUnauthorized } from './tls.js'

/** Nothing is waited for but the loop. Where that stands still for so long, the trial says nothing against the certificate. */
const trialMsMax = 60_000

export const trialHandshake: Trial = async (shown, address) => {
  const [near, far] = duplexPair()
  const { promise: accepted, resolve: judge } = Promise.withResolvers<string | undefined>()
  new TlsAcceptor(shown).accept(far as Socket, {
    from: undefined,
    onSecure: (socket) => judge(whyUnauthorized(socket.on('error', () => undefined))),
    onFailed: judge,
  })
  const dialled = tlsDial(() => Promise.resolve(near), shown)(address, { timeoutMs: trialMsMax }).then(
    () => accepted,
    ({ cause }: Error) => (cause instanceof Error ? explain(cause) : undefined),
  )
  // An end that has refused may leave the other one waiting.
  const why = await Promise.race([dialled, accepted.then((refusal) => refusal ?? dialled)])
  near.destroy()
  far.destroy()
  return why
}
