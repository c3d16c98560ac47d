/** What the answers of a cluster's members mean. */
import test from 'ava'
import type { Answer, Figures } from '../../lib/cli/answers.js'
import { judgeSurvey, type ClusterVerdict } from '../../lib/cli/judgement.js'
import { survivorFrom } from '../../lib/cli/directory.js'
import type { Role, Server } from '../../lib/raft/types.js'

const serversOf = (...roles: Role[]): Server[] =>
  roles.map((role, i) => ({ id: BigInt(i + 1), address: `h${i + 1}:1`, role }))
const three = serversOf('voter', 'voter', 'voter')

/** `leads`: whom each answering member names; undefined: nobody. `-`: it does not answer. */
function answers(servers: readonly Server[], leads: readonly (number | '-' | undefined)[]): Answer[] {
  return leads.map((leader, i): Answer => {
    const { address } = servers[i]!
    if (leader === '-') return { address, servers: [], problem: `cannot connect to ${address}` }
    return { address, servers, ...(leader !== undefined && { leader: servers[leader - 1]! }) }
  })
}

const good: Figures = {
  state: 'follower',
  term: 4,
  lastIndex: 100,
  lastTerm: 3,
  isCatchingUp: false,
  disk: 'good',
  unreached: [],
  followers: [],
}

/** Members of ours, each with what is different about it. `undefined`: one of C dqlite's. */
const withFigures = (given: readonly Answer[], each: readonly (Partial<Figures> | undefined)[]): Answer[] =>
  given.map((one, i) =>
    one.problem !== undefined || each[i] === undefined ? one : { ...one, figures: { ...good, ...each[i] } },
  )
const nobody = answers(three, [undefined, undefined, undefined])
/** What the leader knows of the third. */
const third = (known: Partial<Figures['followers'][number]>): Partial<Figures> => ({
  followers: [{ id: '3', address: 'h3:1', role: 'voter', state: 'replicate', isHeard: true, lagEntries: 0, ...known }],
})

/** Of one that has acknowledged nothing a leader says no lag. */
const unmatchedThird: Partial<Figures> = {
  followers: [{ id: '3', address: 'h3:1', role: 'voter', state: 'probe', isHeard: true }],
}

const summed = (lastApplied: number, checksum: string): Partial<Figures> => ({ lastApplied, checksum })

const cases: [string, Answer[], ClusterVerdict, RegExp][] = [
  ['a leader and everybody', answers(three, [1, 1, 1]), 'healthy', /h1:1 leads and all 3 of 3/],
  [
    'a member that calls itself otherwise than the list',
    withFigures(answers(three, [1, 1, 1]), [{}, { id: '2', address: 'elsewhere:1' }, { id: '3', address: 'h3:1' }]),
    'healthy',
    /^First start members with the addresses of this table, .*: 2 \(h2:1\) calls itself elsewhere:1\. .* Nothing else to do/,
  ],
  [
    'and is not elected for that',
    withFigures(answers(three, ['-', undefined, undefined]), [{}, { id: '2', address: 'elsewhere:1' }, {}]),
    'noLeader',
    /^First start members .* calls itself elsewhere:1/,
  ],
  [
    'a follower answers under another name, too, and later than its leader',
    withFigures(
      [...answers(three, [1, 1, 1]), { address: 'balancer:1', servers: three, leader: three[0]! }],
      [{}, {}, {}, { id: '2', address: 'h2:1', lastIndex: 101 }],
    ),
    'healthy',
    /Nothing to do/,
  ],
  [
    'a new standby has only the beginning of the log, whose members are all gone',
    withFigures(
      [
        ...answers(serversOf('voter', 'standby'), [1]),
        { address: 'h2:1', servers: [{ id: 9n, address: 'founder:1', role: 'voter' }] },
      ],
      [{}, { id: '2', address: 'h2:1', lastIndex: 5, lastTerm: 1, disk: 'full' }],
    ),
    'healthy',
    /disks are full or stand still could not replace a voter now: 2/,
  ],
  [
    'a spare runs on the directory of another cluster, whose log is the newer one',
    withFigures(
      [
        ...answers(serversOf('voter', 'spare'), [1]),
        { address: 'h2:1', servers: [{ id: 9n, address: 'founder:1', role: 'voter' }] },
      ],
      [{}, { id: '2', address: 'h2:1', lastIndex: 500 }],
    ),
    'notOneCluster',
    /no member in common/,
  ],
  [
    'two voters have empty directories',
    withFigures(
      [nobody[0]!, { address: 'h2:1', servers: [] }, { address: 'h3:1', servers: [] }],
      [{}, { lastIndex: 0, lastTerm: 0 }, { lastIndex: 0, lastTerm: 0 }],
    ),
    'noLeader',
    /Without a log, and so without a vote: 2 \(h2:1\), 3 \(h3:1\)\..*dqlite recover/,
  ],
  [
    'a voter has stalled',
    withFigures(answers(three, [1, 1, 1]), [{}, {}, { disk: 'stalled' }]),
    'degraded',
    /stands still: 3/,
  ],
  [
    'standbys store nothing',
    withFigures(answers(serversOf('voter', 'standby', 'standby'), [1, 1, 1]), [
      {},
      { disk: 'full' },
      { diskWaitMs: 3000 },
    ]),
    'healthy',
    /could not replace a voter now: 2 .*3 /,
  ],
  [
    'a voter is missing',
    answers(three, [1, 1, '-']),
    'degraded',
    /missing: 3 \(h3:1\)\. One more that fails stops all writes/,
  ],
  [
    'one of five is missing',
    answers(serversOf('voter', 'voter', 'voter', 'voter', 'voter'), [2, 2, 2, 2, '-']),
    'degraded',
    /1 more may fail/,
  ],
  [
    'no majority',
    answers(three, [undefined, '-', '-']),
    'noMajority',
    /1 of 3 voters answer, 2 are needed\. Missing: 2 \(h2:1\), 3 \(h3:1\)/,
  ],
  [
    'a majority that refuses the doctor',
    answers(three, [undefined, '-', '-']).map((one) => ({ ...one, isRefused: one.problem !== undefined })),
    'noMajority',
    /cannot be told: .* somebody runs at 2 \(h2:1\), 3 \(h3:1\), .*--tls-.* Do not recover/,
  ],
  [
    'a founder without its directory: the ids of the clusters say more than the logs',
    withFigures([...answers(serversOf('voter'), [1]), nobody[1]!], [{ cluster: 'b', lastTerm: 1 }, { cluster: 'a' }]),
    'notOneCluster',
    /founded apart.*keep their directories/,
  ],
  ...(['copy:1', 'h2:1'] as const).map((address): [string, Answer[], ClusterVerdict, RegExp] => [
    `member 2 answers at another address too, and calls itself ${address}`,
    withFigures(
      [...answers(three, [1, 1, 1]), { address: 'copy:1', servers: three }],
      [{}, { id: '2', address: 'h2:1' }, {}, { id: '2', address }],
    ),
    ...(address === 'h2:1'
      ? (['healthy', /Nothing to do/] as const)
      : (['notOneCluster', /h2:1 and copy:1 both run as member 2/] as const)),
  ]),
  [
    'two run on older copies, and contradict the third',
    withFigures(answers(three, [1, 1, 1]), [{}, {}, { conflictIndex: 7, lastTerm: 2 }]),
    'notOneCluster',
    /h3:1 has a committed entry, 7, .*copy its directory first/,
  ],
  ...[third({ state: 'probe', lagEntries: 94 }), unmatchedThird].map((leader, i): (typeof cases)[number] => [
    `older copies that have come to the third's term contradict it, which has acknowledged ${['less', 'nothing'][i]}`,
    withFigures(answers(three, [1, 1, 1]), [leader, {}, { conflictIndex: 7 }]),
    'notOneCluster',
    /h3:1 has a committed entry, 7, /,
  ]),
  [
    'one that was contradicted, but not by this leader',
    withFigures(answers(three, [1, 1, 1]), [{}, {}, { conflictIndex: 7 }]),
    'healthy',
    /Nothing to do/,
  ],
  [
    'one that was contradicted, and has acknowledged that entry to this leader',
    withFigures(answers(three, [1, 1, 1]), [third({ lagEntries: 93 }), {}, { conflictIndex: 7 }]),
    'healthy',
    /Nothing to do/,
  ],
  [
    'different checksums at the same entry',
    withFigures(answers(three, [1, 1, 1]), [summed(9, 'a'), summed(8, 'b'), summed(8, 'c')]),
    'notOneCluster',
    /after entry 8: checksum b at h2:1, c at h3:1\./,
  ],
  [
    'different checksums at different entries, and one without any',
    withFigures(answers(three, [1, 1, 1]), [summed(9, 'a'), summed(8, 'b'), { lastApplied: 8 }]),
    'healthy',
    /Nothing to do/,
  ],
  [
    'two have changed places',
    withFigures(nobody, [{}, { id: '3' }, { id: '2' }]),
    'noMajority',
    /^First correct .*: 2 \(h2:1\) answers at h3:1, 3 \(h3:1\) answers at h2:1/,
  ],
  [
    'all answer, and two have lost entries',
    withFigures(nobody, [{}, { isCatchingUp: true }, { isCatchingUp: true }]),
    'noLeader',
    /stop all, and dqlite recover the best copy(?!.*Do not recover)/,
  ],
  [
    'a founder that has fetched only the beginning of its log again',
    withFigures(answers(serversOf('voter'), [undefined]), [{ isCatchingUp: true }]),
    'noLeader',
    /may not name all members: start the others, if any are down\..*dqlite recover/,
  ],
  ['no majority, and the dead one is named', answers(three, ['-', '-', 1]), 'noMajority', /h1:1 is still named/],
  [
    'a majority without a leader',
    answers(three, [undefined, undefined, undefined]),
    'noLeader',
    /although a majority answers/,
  ],
  [
    'a majority that names one who does not answer',
    answers(three, ['-', 1, 1]),
    'noLeader',
    /named as the leader and does not answer.*no election will come.*restart it(?!.*under way)/,
  ],
  ['two leaders', answers(three, [1, 2, 2]), 'twoLeaders', /each say that they lead/],
  [
    'a founder that lost its directory and founded again',
    [
      ...withFigures(
        [{ address: 'h1:1', servers: serversOf('voter'), leader: three[0]! }],
        [{ lastIndex: 2, lastTerm: 1 }],
      ),
      ...withFigures(nobody, [{}, {}, {}]).slice(1),
    ],
    'notOneCluster',
    /^h1:1 leads without h2:1, h3:1, which have newer logs.*two clusters/,
  ],
  [
    'a recovered member that has not written yet, beside one that was removed long before',
    [
      ...withFigures(
        [{ address: 'h1:1', servers: serversOf('voter'), leader: three[0]! }],
        [{ term: 1_000_000, lastIndex: 200, lastTerm: 1 }],
      ),
      ...withFigures(nobody, [{}, {}, {}]).slice(2),
    ],
    'healthy',
    /h3:1 takes itself for a member/,
  ],
  [
    'a member that was removed and runs on',
    [
      ...withFigures(answers(serversOf('voter', 'voter'), [1, 1]), [{ lastIndex: 101 }, { lastIndex: 101 }]),
      ...withFigures(nobody, [{}, {}, {}]).slice(2),
    ],
    'healthy',
    /all 2 of 2/,
  ],
  [
    'two clusters',
    [
      ...answers(three, [1, 1, 1]),
      { address: 'x:1', servers: [{ id: 9n, address: 'x:1', role: 'voter' }], leader: { id: 9n, address: 'x:1' } },
    ],
    'notOneCluster',
    /different clusters/,
  ],
  [
    'two clusters whose founders have one id',
    [...answers(three, [1, 1, 1]), ...answers([{ id: 1n, address: 'x:1', role: 'voter' }], [1])],
    'notOneCluster',
    /^h1:1 and x:1 each lead a majority.*each acknowledges writes/,
  ],
  [
    "a copy of the founder's directory that leads under another address",
    [
      ...answers(serversOf('voter'), [1]),
      { address: 'x:1', servers: serversOf('voter'), leader: { id: 1n, address: 'x:1' } },
    ],
    'notOneCluster',
    /^h1:1 and x:1 each lead a majority/,
  ],
  [
    'a member that was recovered alone, while the others go on',
    [...answers(serversOf('voter'), [1]), ...answers(three, ['-', 2, 2]).slice(1)],
    'notOneCluster',
    /^h1:1 and h2:1 each lead a majority/,
  ],
  [
    "two leaders: the older term's is the stale one",
    withFigures(answers(three, [1, 2, 2]), [{ term: 3 }, { term: 5 }, { term: 5 }]),
    'twoLeaders',
    /h1:1 \(term 3\) and h2:1 \(term 5\)[^]*that of the older term/,
  ],
  [
    'no leader, and members that do not reach each other',
    withFigures(nobody, [
      { unreached: ['2', '3'] },
      { unreached: ['1'], lastIndex: 120 },
      { lastIndex: 300, lastTerm: 2 },
    ]),
    'noLeader',
    /newest log is that of 2 \(h2:1\): entry 120 of term 3\. They do not reach each other: 1 \(h1:1\) cannot connect to 2 \(h2:1\), 3 \(h3:1\); 2 \(h2:1\) cannot connect to 1 \(h1:1\)\./,
  ],
  [
    'no leader yet, and nothing in its way; one that is away is nobody to blame',
    withFigures(answers(three, [undefined, undefined, '-']), [{ unreached: ['3'] }, { unreached: ['3'] }]),
    'noLeader',
    /can connect to each other, so an election is under way/,
  ],
  [
    'no leader, and no majority with room',
    withFigures(nobody, [{}, { disk: 'full' }, { disk: 'full' }]),
    'noLeader',
    /Make room on the full disks, of 2 \(h2:1\), 3 /,
  ],
  [
    'no leader, because the one that may vote lacks entries and who has them is away',
    withFigures(answers(three, [undefined, undefined, '-']), [{}, { isCatchingUp: true, lastIndex: 0, lastTerm: 0 }]),
    'noLeader',
    /2 \(h2:1\) lost entries, and votes only for a member that has them\. Start 3 \(h3:1\)/,
  ],
  [
    'no leader, and a member of C that cannot say why',
    withFigures(nobody, [{}, {}, undefined]),
    'noLeader',
    /Members of C dqlite do not say which/,
  ],
  [
    'no majority, because a disk has failed',
    withFigures(answers(three, [undefined, undefined, '-']), [{}, { disk: 'failed' }]),
    'noMajority',
    /Missing: 3 \(h3:1\)\. Taking no part, because their disks have failed or as their last messages say: 2 \(h2:1\)/,
  ],
  [
    'a leader without room',
    withFigures(answers(three, [1, 1, 1]), [{ disk: 'full' }, { disk: 'full' }, {}]),
    'diskFull',
    /no write can be stored: the disks of 1 \(h1:1\), 2 \(h2:1\) are full/,
  ],
  [
    'followers without room',
    withFigures(answers(three, [1, 1, 1]), [{}, { disk: 'full' }, { disk: 'full' }]),
    'diskFull',
    /disks of 2 \(h2:1\), 3 \(h3:1\) are full/,
  ],
  [
    'one follower without room',
    withFigures(answers(three, [1, 1, 1]), [{}, { disk: 'full' }, {}]),
    'degraded',
    /with a full disk: 2 \(h2:1\)\. One more that fails stops all writes\. Make room/,
  ],
  [
    'a voter that is some entries behind',
    withFigures(answers(three, [1, 1, 1]), [third({ lagEntries: 50 }), {}, {}]),
    'healthy',
    /Nothing to do/,
  ],
  [
    'a voter that lacks committed entries, which a majority has without it',
    withFigures(answers(three, [1, 1, 1]), [{ ...third({ lagEntries: 50 }), commitIndex: 99 }, {}, {}]),
    'healthy',
    /Nothing to do/,
  ],
  ...[50, 1].map((lagEntries): (typeof cases)[number] => [
    `a voter that is ${lagEntries} behind, beside which another was removed`,
    withFigures(answers([three[0]!, three[2]!], [1, 1]), [{ ...third({ lagEntries }), commitIndex: 99 }, {}]),
    ...(lagEntries === 1
      ? (['healthy', /Nothing to do/] as const)
      : (['degraded', /not yet taking new entries: 3 \(h3:1\)\. No write can be stored now/] as const)),
  ]),
  [
    'a voter that lacks committed entries, beside one that is missing',
    withFigures(answers(three, [1, '-', 1]), [
      {
        followers: [...third({ id: '2', isHeard: false }).followers!, ...third({ lagEntries: 50 }).followers!],
        commitIndex: 99,
      },
      {},
      {},
    ]),
    'degraded',
    /missing: 2 \(h2:1\); not yet taking new entries: 3 \(h3:1\)\. No write can be stored now/,
  ],
  [
    'a voter that hears the leader, and is not heard',
    withFigures(answers(three, [1, 1, 1]), [third({ isHeard: false }), {}, {}]),
    'degraded',
    /not heard by the leader: 3 \(h3:1\)\. One more that fails stops all writes\. Who is not heard/,
  ],
  [
    'a voter of C that does not get the snapshot that it needs',
    withFigures(answers(three, [1, 1, 1]), [third({ state: 'probe', lagEntries: 90 }), {}, undefined]),
    'degraded',
    /not yet taking new entries: 3 \(h3:1\)\. One more that fails stops all writes\. Who takes no new/,
  ],
  [
    'a voter that answers the leader, and takes no entry of its term',
    withFigures(answers(three, [1, 1, 1]), [{ ...third({}), lastTerm: 4 }, { lastTerm: 4 }, { lastIndex: 101 }]),
    'degraded',
    /not yet taking new entries: 3 \(h3:1\)/,
  ],
  [
    'a voter that gets a snapshot while another one is missing',
    withFigures(answers(three, [1, '-', 1]), [third({ state: 'snapshot' }), {}, {}]),
    'degraded',
    /not yet taking new entries: 3 \(h3:1\)\. No write can be stored now\./,
  ],
  [
    'a voter that lost entries, under a leader of C',
    withFigures(answers(three, [1, 1, 1]), [undefined, {}, { isCatchingUp: true }]),
    'degraded',
    /with lost entries: 3 \(h3:1\)\. One more that fails stops all writes\..*dqlite cluster transfer 2\./,
  ],
  [
    'two voters that lost entries',
    withFigures(answers(three, [1, 1, 1]), [{}, { isCatchingUp: true }, { isCatchingUp: true }]),
    'degraded',
    /stays so, do NOT stop the leader/,
  ],
  [
    'a voter by its own word, whom a leader with a longer log does not know',
    withFigures([...answers(three.slice(0, 2), [1, 1]), nobody[2]!], [{}, {}, { lastIndex: 20 }]),
    'healthy',
    /voters answer\. h3:1 .* Unless it was removed, keep its directory/,
  ],
  [
    'the same, where they know their clusters',
    withFigures(
      [...answers(three.slice(0, 2), [1, 1]), nobody[2]!],
      [{ cluster: 'a' }, {}, { cluster: 'b', lastIndex: 20 }],
    ),
    'notOneCluster',
    /cluster a at h1:1; cluster b at h3:1\..*keep their directories/,
  ],
  [
    'a member that does not know its cluster yet',
    withFigures(answers(three, [1, 1, 1]), [{ cluster: 'a' }, {}, { cluster: 'a' }]),
    'healthy',
    /Nothing to do/,
  ],
  [
    'a last survivor that has set its log aside',
    withFigures([{ address: 'h1:1', servers: [] }], [{ isCatchingUp: true }]),
    'noMember',
    /lost its log.*corrupt-… .*only copy/,
  ],
  ['a node that was never added', [{ address: 'h1:1', servers: [] }], 'noMember', /belongs to no cluster/],
]

for (const [what, given, verdict, advice] of cases)
  test(`the judgement of: ${what}`, (t) => {
    const diagnosis = judgeSurvey(given)
    t.is(diagnosis.verdict, verdict, diagnosis.advice)
    t.regex(diagnosis.advice, advice)
    t.notRegex(diagnosis.advice, /\n|undefined/)
  })

test('whose cluster is another one is not said to be behind', (t) => {
  const [, given] = cases.find(([what]) => what.startsWith('a founder that lost its directory'))!
  t.deepEqual(judgeSurvey(given).remarks, [
    'h2:1 is no member any more, or has another address',
    'h3:1 is no member any more, or has another address',
  ])
})

test('a load balancer is not taken for a former member, but a copy under another address is', (t) => {
  const all = answers(three, [1, 1, 1])
  const remarks = (address: string): readonly string[] =>
    judgeSurvey([...all, { ...all[1]!, address: 'other:1', figures: { ...good, id: '2', address } }]).remarks
  t.deepEqual(remarks('h2:1'), ['other:1 leads to member 2 (h2:1)'])
  t.deepEqual(remarks('other:1'), ['other:1 is no member any more, or has another address'])
})

test('spares that name nobody are nothing to remark; voters that do not hear the leader, and other views, are', (t) => {
  const servers = serversOf('voter', 'voter', 'voter', 'spare')
  t.deepEqual(judgeSurvey(answers(servers, [1, 1, 1, undefined])).remarks, [])
  t.is(judgeSurvey(answers(servers, [1, 1, 1, '-'])).verdict, 'healthy', 'a spare has no vote')
  const deaf = judgeSurvey(answers(servers, [1, 1, undefined, undefined]))
  t.is(deaf.remarks.length, 1)
  t.regex(deaf.remarks[0]!, /^h3:1 does not hear the leader/)
  t.is(deaf.verdict, 'degraded')
  t.regex(
    deaf.advice,
    /without a word from the leader: 3 \(h3:1\)\. One more that fails stops all writes\. Who hears nothing/,
  )
  const behind = answers(three, [1, 1, 1]).map((one, i) => (i === 2 ? { ...one, servers: three.slice(0, 2) } : one))
  t.regex(judgeSurvey(behind).remarks.join(), /h3:1 knows other members/)
})

test('a voter that has stopped is not said to be cut off', (t) => {
  const stopped = withFigures(answers(three, [1, 1, undefined]), [{}, {}, { disk: 'failed' }])
  const { remarks, advice } = judgeSurvey(stopped)
  t.deepEqual(remarks, [])
  t.regex(advice, /h3:1/)
})

test('a survivor is a directory, or what last-entry printed, with or without a name', (t) => {
  t.deepEqual(survivorFrom('n2=1580 3'), { name: 'n2', last: { index: 1580, term: 3 } })
  t.like(survivorFrom('1580 3\n'), { last: { index: 1580, term: 3 } })
  t.throws(() => survivorFrom(''), { code: 'BAD_OPTION' })
  t.is(survivorFrom('/copies/2'), '/copies/2')
})

test('a member at whose address another one answers is missing', (t) => {
  const given = withFigures(answers(three, [1, 1, 1]), [{ id: '1', state: 'leader' }, { id: '2' }, { id: '2' }])
  const { verdict, advice, members } = judgeSurvey(given)
  t.is(verdict, 'degraded')
  t.regex(advice, /2 of 3 voters answer, missing: 3 \(h3:1\)/)
  t.like(members[2], { answers: false, says: 'this address leads to another node, with id 2', term: undefined })
  const alone = withFigures(answers(three, [undefined, '-', undefined]), [{ id: '1' }, {}, { id: '1' }])
  t.is(judgeSurvey(alone).verdict, 'noMajority')
})

test('a failure domain that the cluster would not survive is named, if other members could help that', (t) => {
  const four = serversOf('voter', 'voter', 'voter', 'standby')
  const advice = (...domains: (bigint | undefined)[]): string =>
    judgeSurvey(answers(four, [1, 1, 1, 1]).map((one, i) => ({ ...one, failureDomain: domains[i] }))).advice
  t.regex(advice(7n, 7n, 2n, 3n), /would stop with failure domain 7, which has 2 of the voters/)
  for (const text of [advice(7n, 2n, 3n, 7n), advice(7n, 7n, 2n, 2n), advice(7n, 7n, 2n), advice()])
    t.regex(text, /Nothing to do/)
})

test('what helps against that depends on who leads, on room, and on the number of voters', (t) => {
  const advice = (fourth: 'voter' | 'standby', figures?: Parameters<typeof withFigures>[1]): string => {
    const given = answers(serversOf('voter', 'voter', 'voter', fourth), [1, 1, 1, 1])
    const placed = given.map((one, i) => ({ ...one, failureDomain: [7n, 7n, 2n, 3n][i] }))
    return judgeSurvey(figures === undefined ? placed : withFigures(placed, figures)).advice
  }
  t.regex(advice('standby'), /give votes to members elsewhere\.$/)
  t.regex(advice('standby', [{ state: 'leader' }, {}, {}, {}]), /or wait until Apps have\.$/)
  t.notRegex(advice('standby', [{ state: 'leader' }, {}, {}, { disk: 'full' }]), /failure domain/)
  t.regex(advice('voter'), /domain 7, which has 2 of the voters: add a voter elsewhere, or take one of those votes\.$/)
})

test('a certificate that is ending is remarked on', (t) => {
  const given = withFigures(answers(three, [1, 1, 1]), [
    { state: 'leader', certificate: { leftMs: 5_000_000, isEnding: false } },
    { certificate: { leftMs: 5_000_000, isEnding: true } },
    { certificate: { leftMs: -1, isEnding: true } },
  ])
  t.regex(judgeSurvey(given).remarks.join('\n'), /^h2:1 .* expires within 2 h: .*\nh3:1 .* has expired: .*$/)
  t.regex(judgeSurvey(given).advice, /Renew the certificates of .*h2:1.*h3:1/)
})

test('terms, last entries and disks are those of each member; of C members and absent ones they are unknown', (t) => {
  const given = withFigures(answers(three, [1, 1, '-']), [{ state: 'leader', disk: 'slow' }, undefined])
  const { members, remarks } = judgeSurvey(given)
  t.like(members[0], { term: 4, lastEntry: { index: 100, term: 3 }, disk: 'slow', says: 'leads' })
  for (const member of members.slice(1))
    t.like(member, { term: undefined, lastEntry: undefined, disk: undefined }, member.address)
  t.regex(remarks.join(), /^h1:1 has a slow disk/)
})

test('a standby that could not replace a voter is named, though the voters are healthy', (t) => {
  const four = serversOf('voter', 'voter', 'standby', 'voter')
  const judged = (leader: Partial<Figures>, standby?: '-') =>
    judgeSurvey(withFigures(answers(four, [1, 1, standby, 1]), [leader, {}, {}, {}]))
  t.regex(judged(third({})).advice, /Nothing to do/)
  for (const { verdict, advice } of [judged(third({ isHeard: false })), judged(third({}), '-')]) {
    t.is(verdict, 'healthy')
    t.regex(advice, /could not replace a voter now: 3 \(h3:1\)\./)
  }
})

test('without a leader the members are those of the newest log, not those that a spare remembers', (t) => {
  const [spare, , , ...voters] = serversOf('spare', 'voter', 'voter', 'voter', 'voter', 'voter')
  const { advice, remarks } = judgeSurvey([
    { address: 'h1:1', servers: three, figures: { ...good, lastIndex: 7 } },
    { address: 'h4:1', servers: [spare!, ...voters], figures: good },
  ])
  t.regex(advice, /Missing: 5 \(h5:1\), 6 \(h6:1\)\./)
  t.deepEqual(remarks, [])
})
