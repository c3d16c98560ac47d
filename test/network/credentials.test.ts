import test from 'ava'
import { execFileSync, spawn } from 'node:child_process'
import { createPrivateKey, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import path from 'node:path'
import { text } from 'node:stream/consumers'
import { mock } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import tls from 'node:tls'
import { DqliteError } from '../../lib/errors.js'
import { Credentials } from '../../lib/network/credentials.js'
import type { TlsOptions } from '../../lib/options.js'
import { temporaryDirectory } from '../support/temporary.js'
import { until } from '../support/wire.js'
import { trialHandshake } from '../../lib/network/trial-handshake.js'
import { Authority, type CertificateOptions } from '../support/certificates.js'

const dayMs = 86_400_000
const authority = new Authority()
const good = authority.issue({ names: ['127.0.0.1', 'one.example'] })

const refused: readonly (readonly [string, object | string, RegExp])[] = [
  ['no object', 'node.crt', /tls must be an object with cert, key and ca/],
  ['no certificate', { key: good.key, ca: good.ca }, /tls\.cert is missing/],
  ['no key', { cert: good.cert, ca: good.ca }, /tls\.key is missing/],
  ['no authority', { cert: good.cert, key: good.key }, /tls\.ca is missing/],
  ['an unknown name', { ...good, rejectUnauthorized: false }, /no option tls\.rejectUnauthorized; there are cert, key/],
  [
    'a file that is not there',
    { ...good, cert: '/nowhere/x.crt' },
    /tls\.cert: \/nowhere\/x\.crt cannot be read \(ENOENT\)/,
  ],
  ['a certificate that is none', { ...good, cert: Buffer.from('x') }, /tls\.cert holds no certificate/],
  ['an authority that is none', { ...good, ca: good.key }, /tls\.ca holds no certificate/],
  ['an authority in DER', { ...good, ca: new X509Certificate(good.ca).raw }, /tls\.ca holds no certificate in PEM/],
  [
    'a second authority that is indented',
    { ...good, ca: good.ca + good.ca.replace(/^/gm, ' ') },
    /tls\.ca: certificate 2 is damaged/,
  ],
  [
    'an authority whose first line alone is indented',
    { ...good, ca: ` ${good.ca}` },
    /tls\.ca: certificate 1 is damaged/,
  ],
  [
    'two authorities on one line',
    { ...good, ca: good.ca + good.ca.trim() + good.ca },
    /tls\.ca: certificate 2 is damaged/,
  ],
  [
    'a chain that is cut off',
    { ...good, cert: (good.cert + good.ca).slice(0, -100) },
    /tls\.cert: certificate 2 is damaged/,
  ],
  ['a key that is none', { ...good, key: good.cert }, /tls\.key holds no private key/],
  ["somebody else's key", { ...good, key: authority.issue().key }, /tls\.key is not the key of the certificate/],
  ['an expired certificate', authority.issue({ notAfter: new Date(Date.now() - dayMs / 2) }), /tls\.cert.*expired on/],
  ['a future certificate', authority.issue({ notBefore: new Date(Date.now() + dayMs / 2) }), /not valid before/],
  ['a certificate for servers only', authority.issue({ usages: ['server'] }), /may not be used by a TLS client/],
  ['a name that is none', { ...good, serverName: 'a b' }, /tls\.serverName must be/],
]
for (const [what, options, words] of refused)
  test(`${what} is refused by name`, (t) => {
    t.throws(() => new Credentials(options as TlsOptions), {
      instanceOf: DqliteError,
      code: 'BAD_OPTION',
      message: words,
    })
  })

test("a member's certificate must be that of its address, by host name, IP address or serverName", (t) => {
  const of = (address: string, serverName?: string): Credentials =>
    new Credentials({ ...good, ...(serverName !== undefined && { serverName }) }, { address })
  t.notThrows(() => of('127.0.0.1:9001'))
  t.notThrows(() => of('one.example'))
  t.notThrows(() => of('10.0.0.1:9001', 'one.example'))
  t.notThrows(() => of('@abstract', 'one.example'))
  t.throws(() => of('10.0.0.1:9001'), {
    message: /10\.0\.0\.1:9001: it is not valid for 10\.0\.0\.1, but for IP Address:127/,
  })
  t.throws(() => of('127.0.0.1:9001', 'two.example'), { message: /not valid for two\.example/ })
  t.throws(() => of('@abstract'), { message: /tls\.serverName is missing: @abstract has no host/ })
  const servers = authority.issue({ names: ['127.0.0.1'], usages: ['client'] })
  t.throws(() => new Credentials(servers, { address: '127.0.0.1:1' }), { message: /may not be used by a TLS server/ })
  const ca = new Authority('tests only: another').cert
  t.throws(() => new Credentials({ ...good, ca }, { address: '127.0.0.1:1' }), {
    message: /would refuse the certificate of 127\.0\.0\.1:1: it is not from an authority in tls\.ca/,
  })
  t.notThrows(() => new Credentials({ ...good, ca }), 'a client has nobody who would know its authority')
  const both = Buffer.concat([Buffer.from(ca), Buffer.from(good.ca)])
  t.notThrows(() => new Credentials({ ...good, ca: both }, { address: '127.0.0.1:1' }))
  // The common name of every certificate here is "tests only".
  t.throws(() => of('127.0.0.1:9001', 'tests'), { message: /not valid/ })
})

test("a member's certificate must lead to a root in ca: TLS believes no authority for its own sake", (t) => {
  const between = new Authority('tests only: between', authority)
  const { cert, key } = between.issue({ names: ['127.0.0.1'] })
  const of = (cert: string, ca: string): Credentials => new Credentials({ cert, key, ca }, { address: '127.0.0.1:1' })
  t.notThrows(() => of(cert + between.cert, authority.cert))
  t.notThrows(() => of(cert, between.cert + authority.cert))
  t.notThrows(() => of(cert, between.cert.replaceAll('CERTIFICATE', 'TRUSTED CERTIFICATE')))
  const message = /would refuse the certificate .*: tls\.ca lacks the root/
  t.throws(() => of(cert, between.cert), { message })
  t.throws(() => of(cert + between.cert + authority.cert, between.cert), { message })
  t.throws(() => of(cert, cert), { message })
})

test("the authorities that a member's certificate comes from must be valid now; others in ca need not", (t) => {
  const past = { notAfter: new Date(Date.now() - dayMs / 2) }
  const oldRoot = new Authority('tests only: old root', undefined, past)
  const oldBetween = new Authority('tests only: old between', authority, past)
  const early = new Authority('tests only: early', undefined, { notBefore: new Date(Date.now() + dayMs / 2) })
  const of = (issuer: Authority, ca: string, chain = ''): Credentials => {
    const { cert, key } = issuer.issue({ names: ['127.0.0.1'] })
    return new Credentials({ cert: cert + chain, key, ca }, { address: '127.0.0.1:1' })
  }
  t.throws(() => of(oldRoot, oldRoot.cert), { message: /would refuse .*old root expired on/ })
  t.throws(() => of(oldBetween, oldRoot.cert + authority.cert, oldBetween.cert), { message: /old between expired on/ })
  t.throws(() => of(oldBetween, oldBetween.cert + authority.cert), { message: /old between expired on/ })
  t.throws(() => of(early, early.cert), { message: /early is not valid before/ })
  t.notThrows(() => of(authority, oldRoot.cert + authority.cert, oldBetween.cert))
})

test("who has issued a member's certificate must be an authority; others in ca need not", (t) => {
  const leaf = new Authority('tests only: leaf', authority, { mayIssue: false })
  const of = (issuer: Authority, ca: string, chain = ''): Credentials => {
    const { cert, key } = issuer.issue({ names: ['127.0.0.1'] })
    return new Credentials({ cert: cert + chain, key, ca }, { address: '127.0.0.1:1' })
  }
  t.throws(() => of(leaf, authority.cert, leaf.cert), { message: /would refuse .*leaf is no authority/ })
  t.throws(() => of(leaf, leaf.cert + authority.cert), { message: /would refuse .*leaf is no authority/ })
  t.notThrows(() => of(authority, leaf.cert + authority.cert, leaf.cert))
  t.notThrows(() => new Credentials({ ...good, ca: good.cert + good.ca }, { address: '127.0.0.1:1' }))
})

/** With itself, by Node's TLS alone. */
async function shakesHands(pem: { cert: string; key: string; ca: string }): Promise<boolean> {
  await using server = tls.createServer({ ...pem, requestCert: true }, (socket) => socket.end('accepted'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const socket = tls.connect({ ...pem, host: '127.0.0.1', port: (server.address() as AddressInfo).port })
  return await text(socket).then(
    (said) => said === 'accepted',
    () => false,
  )
}

test('a member does not start with keys or signatures that are too weak for a handshake, and only with those', async (t) => {
  const short = new Authority('tests only: short', undefined, { rsaBits: 1024 })
  const long = new Authority('tests only: long', undefined, { rsaBits: 2048, digest: 'sha1' })
  const old = new Authority('tests only: old', long, { digest: 'sha1' })
  const nearly = new Authority('tests only: nearly long', undefined, { rsaBits: 1976 })
  const ofUnknownKind = new X509Certificate(short.cert).raw
  ofUnknownKind[ofUnknownKind.indexOf('2a864886f70d010101', 'hex') + 8] = 0x7f // in rsaEncryption
  const of = (issuer: Authority, ca: string, digest: 'sha1' | 'sha256' = 'sha256') => {
    const { cert, key } = issuer.issue({ names: ['127.0.0.1'], digest })
    return { cert, key, ca }
  }
  for (const [pem, message] of [
    [of(short, short.cert), /would refuse .*authority .*short has too short a key/],
    [of(old, old.cert + long.cert), /would refuse .*authority .*old is signed by sha1/],
    [of(authority, authority.cert, 'sha1'), /would refuse .*: it is signed by ecdsa-with-SHA1/],
    [of(long, short.cert + old.cert + new X509Certificate(ofUnknownKind).toString() + long.cert), undefined],
    [of(nearly, nearly.cert), undefined],
  ] as const) {
    t.is(await shakesHands(pem), message === undefined)
    const start = (): Credentials => new Credentials(pem, { address: '127.0.0.1:1' })
    if (message === undefined) t.notThrows(start)
    else t.throws(start, { code: 'BAD_OPTION', message })
  }
})

const [keyUsage, nameConstraints, nsCertType] = ['551d0f', '551d1e', '6086480186f8420101']

test('a trial handshake finds what is wrong beyond that, at either end', async (t) => {
  const names = ['127.0.0.1']
  const withExtension = (id: string, value: string) => authority.issue({ names, extensions: { [id]: value } })
  const below = (options: CertificateOptions) => new Authority('tests only: odd', undefined, options).issue({ names })
  for (const [pem, message] of [
    [withExtension(keyUsage, '03020780'), undefined], // digitalSignature
    [withExtension(keyUsage, '03020106'), /see its key usage/], // keyCertSign, cRLSign
    [withExtension(keyUsage, '03020520'), /see its key usage/], // keyEncipherment: good for a server only
    [withExtension(nsCertType, '03020640'), /see its key usage/], // server
    [withExtension('2a0304', '0500'), /unhandled critical extension/],
    [below({ mayIssue: false }), /one of its authorities/],
    [below({ usages: ['server'] }), /one of its authorities/],
    [below({ extensions: { [nameConstraints]: '300ea00c300a87080a000000ff000000' } }), /permitted subtree/], // 10.0.0.0/8
  ] as const) {
    t.is(await shakesHands(pem), message === undefined, String(message))
    const proof = new Credentials(pem, { address: '127.0.0.1:1' }).prove(trialHandshake)
    if (message === undefined) await t.notThrowsAsync(proof)
    else await t.throwsAsync(proof, { code: 'BAD_OPTION', message })
  }
})

test('files that fail their trial give way to the last that have passed', async (t) => {
  const dir = temporaryDirectory(t)
  const paths = { cert: path.join(dir, 'cert'), key: path.join(dir, 'key'), ca: authority.cert }
  const renew = (): string => {
    const { cert, key } = authority.issue({ names: ['127.0.0.1'] })
    writeFileSync(paths.cert, cert)
    writeFileSync(paths.key, key)
    return cert
  }
  const verdicts: ((why: string | undefined) => void)[] = []
  const judge = async (why?: string): Promise<void> => {
    await nextTurn()
    t.is(verdicts.length, 1, 'one trial at a time')
    verdicts.pop()!(why)
    await nextTurn()
  }
  const warnings: string[] = []
  renew()
  const credentials = new Credentials(paths, { address: '127.0.0.1:1', onWarning: (text) => warnings.push(text) })
  const reloaded = (): string => {
    const cert = renew()
    credentials.reload()
    return cert
  }
  const shown = (): string => credentials.current.pem.cert.toString()
  const proof = credentials.prove(() => new Promise((resolve) => verdicts.push(resolve)))
  const good = reloaded() // amid the first trial
  await judge()
  await proof
  reloaded()
  const last = reloaded()
  await judge()
  await judge('first')
  t.is(shown(), last, 'its own trial is not over')
  await judge('second')
  t.is(shown(), good)
  t.is(warnings.length, 1)
  t.regex(warnings[0]!, /^the changed TLS files are not used: .*\(second\)$/)
})

const days = (count: number): { notAfter: Date } => ({ notAfter: new Date(Date.now() + count * dayMs) })

type Part = 'roots' | 'byYoung' | 'byOld' | 'briefByOld' | 'youngByOld'

test('where an authority was signed by two, the time is that of the one way which TLS takes', async (t) => {
  const daysLeftAndLater = async (layout: (parts: Record<Part, string>) => [string, string]) => {
    const made = (oldDays: number) => {
      const old = new Authority('tests only: old', undefined, days(oldDays))
      const young = new Authority('tests only: young', undefined, days(50))
      const between = new Authority('tests only: between', young, days(40))
      const { cert, key } = between.issue({ ...days(30), names: ['127.0.0.1'] })
      const [more, ca] = layout({
        roots: old.cert + young.cert,
        byYoung: between.cert,
        byOld: between.signedBy(old, days(40)),
        briefByOld: between.signedBy(old, days(oldDays)),
        youngByOld: young.signedBy(old, days(40)),
      })
      return new Credentials({ cert: cert + more, key, ca })
    }
    // The same files when the old root has ended.
    const refusal = await trialHandshake(made(-0.01), '127.0.0.1:1')
    return [Math.round(made(2).time.leftMs / dayMs), refusal === undefined ? 'works' : 'fails']
  }
  const [ends, lasts] = [
    [2, 'fails'],
    [30, 'works'],
  ]
  t.deepEqual(await daysLeftAndLater((p) => [p.byOld + p.byYoung, p.roots]), ends)
  t.deepEqual(await daysLeftAndLater((p) => [p.byYoung + p.byOld, p.roots]), lasts)
  t.deepEqual(await daysLeftAndLater((p) => [p.briefByOld + p.byYoung, p.roots]), lasts)
  t.deepEqual(await daysLeftAndLater((p) => ['', p.byOld + p.byYoung + p.roots]), ends)
  t.deepEqual(await daysLeftAndLater((p) => [p.byYoung, p.briefByOld + p.roots]), ends)
  t.deepEqual(await daysLeftAndLater((p) => [p.byYoung, p.youngByOld + p.roots]), ends)
  t.deepEqual(await daysLeftAndLater((p) => [p.byYoung + p.youngByOld, p.roots]), lasts)
})

test('the time of a certificate is that of the first authority to end which it cannot do without', (t) => {
  const root = new Authority('tests only: root', undefined, days(9))
  const between = new Authority('tests only: between', root, days(5))
  const unused = new Authority('tests only: unused', undefined, days(1))
  const daysLeft = (issuer: Authority, own: number): number => {
    const { cert, key } = issuer.issue(days(own))
    const { time } = new Credentials({ cert: cert + between.cert, key, ca: unused.cert + root.cert })
    return Math.round(time.leftMs / dayMs)
  }
  t.deepEqual([daysLeft(between, 3), daysLeft(between, 20), daysLeft(root, 20)], [3, 5, 9])
})

test.serial(
  'an ending certificate is warned of whenever half of its rest has passed, and once when it is over',
  (t) => {
    const hourMs = dayMs / 24
    const endMs = Math.floor(Date.now() / 1000) * 1000 + 10 * hourMs
    const ending = authority.issue({ notBefore: new Date(endMs - 80 * hourMs), notAfter: new Date(endMs) })
    mock.timers.enable({ apis: ['setInterval', 'Date'], now: endMs - 10 * hourMs + 1 })
    t.teardown(() => mock.timers.reset())
    const told: string[] = []
    const onWarning = (text: string): void =>
      void told.push(`${Math.round((endMs - Date.now()) / 60_000)} ${/expire./.exec(text)![0]}`)
    const stop = new Credentials(ending, { onWarning }).watch()
    for (let minute = 0; minute < 12 * 60; minute++) mock.timers.tick(60_000)
    stop()
    t.deepEqual(told, [...[480, 240, 120, 60, 30, 15, 7, 3, 1].map((minutes) => `${minutes} expires`), '0 expired'])
  },
)

test.serial('a certificate that is replaced by one that is ending as well is warned of at once', (t) => {
  const dir = temporaryDirectory(t)
  const files = { cert: path.join(dir, 'crt'), key: path.join(dir, 'key'), ca: good.ca }
  const write = (commonName: string, minutes: number): void => {
    const { cert, key } = authority.issue({ commonName, notAfter: new Date(Date.now() + minutes * 60_000) })
    writeFileSync(files.cert, cert)
    writeFileSync(files.key, key)
  }
  mock.timers.enable({ apis: ['setInterval', 'Date'], now: Date.now() })
  t.teardown(() => mock.timers.reset())
  const told: string[] = []
  write('first', 60)
  const credentials = new Credentials(files, { onWarning: (text) => told.push(/CN=(\w+)/.exec(text)![1]!) })
  t.teardown(credentials.watch())
  for (const [commonName, minutes] of [
    ['second', 90],
    ['lasting', 600],
  ] as const) {
    write(commonName, minutes)
    credentials.reload()
    mock.timers.tick(2 * 60_000)
  }
  t.deepEqual(told, ['first', 'second'])
})

test.serial('a clock that was ahead once does not silence the warnings', (t) => {
  const beganMs = Date.now()
  const pem = authority.issue({ notAfter: new Date(beganMs + 600 * 60_000) })
  mock.timers.enable({ apis: ['setInterval'] })
  t.teardown(() => mock.timers.reset())
  const { now } = Date
  t.teardown(() => void (Date.now = now))
  const told: string[] = []
  t.teardown(new Credentials(pem, { onWarning: (text) => told.push(/expire./.exec(text)![0]) }).watch())
  for (const minutes of [700, 0, 590, 700]) {
    Date.now = () => beganMs + minutes * 60_000
    mock.timers.tick(2 * 60_000)
  }
  t.deepEqual(told, ['expired', 'expires', 'expired'])
})

test('certificates are read as editors leave them: with a mark, CRLF, and one taken out by #', (t) => {
  const ca = `\ufeff${good.ca}${good.ca.replace(/^/gm, '# ')}\n${good.ca}`.replaceAll('\n', '\r\n')
  t.notThrows(() => new Credentials({ ...good, ca }))
})

test('a file in UTF-16 is refused with its name and its encoding', (t) => {
  const dir = temporaryDirectory(t)
  for (const name of ['cert', 'key', 'ca'] as const) {
    const file = path.join(dir, name)
    const littleEndian = Buffer.from(`\ufeff${good[name]}`, 'utf16le')
    writeFileSync(file, littleEndian)
    t.throws(() => new Credentials({ ...good, [name]: file }), {
      code: 'BAD_OPTION',
      message: `option tls.${name}: ${name === 'key' ? 'the file' : file} is in UTF-16, which iconv -f UTF-16 -t UTF-8 converts`,
    })
    t.throws(() => new Credentials({ ...good, [name]: littleEndian.swap16() }), { message: /its text is in UTF-16/ })
  }
})

test('no key is ever part of a message, whatever was passed for its path', (t) => {
  const body = good.key.replaceAll(/-----.*-----|\n/g, '')
  for (const key of [body, `${body}\n`, body.repeat(100), Buffer.from(good.key.replace('BEGIN', 'BEGUN'))]) {
    const error = t.throws(() => new Credentials({ ...good, key }), { code: 'BAD_OPTION' })
    t.false(`${error.stack} ${String(error.cause)}`.includes(body.slice(0, 20)))
  }
  const jwk = JSON.stringify(createPrivateKey(good.key).export({ format: 'jwk' }))
  const quoted = `"${Buffer.from(good.key).toString('base64')}"`
  for (const name of ['cert', 'ca'])
    for (const key of [body, `\n${body}`, Buffer.from(body, 'base64').toString('hex'), jwk, quoted])
      t.throws(() => new Credentials({ ...good, [name]: key }), {
        message: new RegExp(`^option tls.${name}: the file cannot be read \\(E[A-Z]+\\)$`),
      })
  // As in a secret of Kubernetes.
  const encoded = Buffer.from(good.key + good.cert).toString('base64')
  for (const name of ['cert', 'key', 'ca'])
    t.throws(() => new Credentials({ ...good, [name]: encoded }), {
      message: `option tls.${name} is PEM in base64; it must be decoded first`,
    })
})

test('a pipe is read once, and a renewal of the other files does not wait for it', (t) => {
  const dir = temporaryDirectory(t)
  const files = { cert: good.cert, key: path.join(dir, 'key'), ca: path.join(dir, 'ca') }
  writeFileSync(files.ca, good.ca)
  execFileSync('mkfifo', [files.key])
  spawn('sh', ['-c', 'printf %s "$KEY" >"$0"', files.key], { env: { KEY: good.key } })
  const credentials = new Credentials(files)
  rmSync(files.key) // or to open it again would hang the test
  const more = good.ca + new Authority().issue({ names: ['other'] }).ca
  writeFileSync(files.ca, more)
  credentials.reload()
  t.is(credentials.current.pem.ca.toString(), more)
})

test('files that change are read again, a link that changes too; what cannot be used changes nothing and is said once', async (t) => {
  const dir = temporaryDirectory(t)
  const files = { cert: path.join(dir, 'crt'), key: path.join(dir, 'key'), ca: path.join(dir, 'ca') }
  const write = (pem: { cert: string; key: string; ca: string }): void => {
    for (const name of ['cert', 'key', 'ca'] as const) {
      writeFileSync(`${files[name]}.new`, pem[name])
      renameSync(`${files[name]}.new`, files[name])
    }
  }
  write(good)
  const warnings: string[] = []
  const credentials = new Credentials(files, { onWarning: (text) => warnings.push(text) })
  const first = credentials.current
  credentials.reload()
  t.is(credentials.current, first, 'nothing has changed')

  const other = authority.issue({ names: ['127.0.0.1'] })
  write(other)
  credentials.reload()
  t.is(credentials.current.pem.cert.toString(), other.cert)
  t.not(credentials.current.context, first.context)

  writeFileSync(files.key, good.key)
  t.throws(() => credentials.reload(), { message: /tls\.key is not the key/ })
  t.is(credentials.current.pem.cert.toString(), other.cert)
  t.deepEqual(warnings, [])

  // Without being asked: at the next connection, if a second has passed since the last look.
  const inUse = (): string => credentials.current.pem.cert.toString()
  await until(() => inUse() === other.cert && warnings.length > 0)
  t.regex(warnings[0]!, /the changed TLS files are not used: option tls\.key is not the key/)
  write(good)
  await until(() => inUse() === good.cert)
  t.is(warnings.length, 1)

  // The same mistake at the next renewal is said again, however the last one was made good.
  for (const count of [2, 3]) {
    writeFileSync(files.key, other.key)
    await until(() => inUse() === good.cert && warnings.length === count)
    write(good)
    credentials.reload()
  }
})
