/**
 * Where a request for SQL may wait, and what may follow each wait. Does not know what happens in between (`DatabaseHandle`).
 */
import type { Moves } from '../lifecycle.js'

//                    ┌────────── interrupt, time limit ───────────┐
//  idle → barrier → queued → running ⇄ worker → holding → idle    │   room: waits for the pipeline
//                     ↑        ↓ ↑                                │   sending: a batch is in the socket
//                    room    sending / holdingPart / pausing ─────┘   pausing: other work first; every state → closed
//                            compiling                                compiling: a worker prepares a long text
//                                                                     barrier: also a BEGIN during a drain
export type RequestState =
  | 'idle'
  | 'barrier'
  | 'queued'
  | 'room'
  | 'running'
  | 'worker'
  | 'compiling'
  | 'pausing'
  | 'sending'
  | 'holdingPart'
  | 'holding'
  | 'closed'

export const moves: Moves<RequestState> = {
  idle: ['running', 'barrier', 'closed'],
  pausing: ['running', 'closed'],
  barrier: ['running', 'idle', 'closed'],
  queued: ['running', 'pausing', 'room', 'idle', 'closed'],
  room: ['running', 'idle', 'closed'],
  running: [
    'barrier',
    'queued',
    'room',
    'worker',
    'compiling',
    'pausing',
    'sending',
    'holdingPart',
    'holding',
    'idle',
    'closed',
  ],
  worker: ['running', 'closed'],
  compiling: ['running', 'closed'],
  sending: ['running', 'idle', 'closed'],
  holdingPart: ['running', 'closed'],
  holding: ['idle', 'closed'],
  closed: [],
}
