/** Three members of etcd, which syncs its write-ahead log by default. All is asked through bench/go. */
import { OtherCluster, layoutIn, type OtherPrograms } from './other-cluster.js'

const quotaBytes = 8 * 2 ** 30 // etcd refuses to write beyond 2 GiB otherwise
const putsPerTxnMax = 1000 // for a fill; 128 otherwise

export class EtcdCluster extends OtherCluster {
  readonly name = 'etcd'
  protected readonly readyPattern = /ready to serve client requests|serving (insecure )?client/

  static async start(programs: OtherPrograms, dir: string, latencyMs?: number): Promise<EtcdCluster> {
    const cluster = new EtcdCluster(programs, await layoutIn(dir, latencyMs))
    await cluster.restartDead()
    return cluster
  }

  protected argumentsOf(i: number): string[] {
    const { dirs, addresses, peerAddresses, latencyMs } = this.layout
    const [clientUrl, peerUrl] = [`http://${addresses[i]!}`, `http://${peerAddresses[i]!}`]
    const members = peerAddresses.map((address, each) => `n${each}=http://${address}`).join()
    // What dqlite makes of this latency.
    const timing =
      latencyMs === undefined ? [] : [`--heartbeat-interval=${1.5 * latencyMs}`, `--election-timeout=${15 * latencyMs}`]
    return [
      ...['--name', `n${i}`, '--data-dir', dirs[i]!, '--initial-cluster', members],
      ...['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl],
      ...['--listen-client-urls', clientUrl, '--advertise-client-urls', clientUrl],
      ...['--quota-backend-bytes', String(quotaBytes), '--max-txn-ops', String(putsPerTxnMax), ...timing],
    ]
  }

  protected loadAddresses(): Promise<readonly string[]> {
    return Promise.resolve(this.layout.addresses)
  }
}
