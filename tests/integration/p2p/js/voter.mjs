// Takes a validator's seat with stock js-libp2p: sequencer devnet --node 'val1=node voter.mjs'
// It repeats its peers' votes, unless they conflict with its own. It never proposes or checks a block, and a restart
// makes it forget its votes, so it exercises the wire protocol but is no complete validator.
import { readFileSync } from 'node:fs'
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { tcp } from '@libp2p/tcp'
import { decode, encode } from '@msgpack/msgpack'
import { createLibp2p } from 'libp2p'

const [HELLO, HAVE, VOTE, COMMITMENT_VOTE] = [1, 2, 4, 8]
const COMMITMENT_KIND = 6
const HELLO_VOTES = 7
const NOTARIZE_KIND = 2
const REMEMBERED_VOTES = 10_000

const node = JSON.parse(readFileSync(process.argv[2]))
const fromHex = (text) => Buffer.from(text.slice(2), 'hex')
const toBytes = (value, length) => Buffer.from(value.toString(16).padStart(2 * length, '0'), 'hex')
const readKey = (role) => generateKeyPairFromSeed('Ed25519', fromHex(node.keys[role]))
const consensusKey = await readKey('consensus')

const sign = (epoch, kind, number, digest) =>
  consensusKey.sign(
    Buffer.concat([Buffer.from('SSQ1'), fromHex(node.genesis_hash), toBytes(epoch, 8), toBytes(kind, 1), toBytes(number, 8), digest]),
  )
const copyVote = async ([kind, epoch, view, digest, , , entry]) => [kind, epoch, view, digest, await sign(epoch, kind, view, digest), false, entry]

// In each view, a validator may notarize one block, and may either finalize one block or nullify the view.
const choices = new Map()
function claimVote([kind, epoch, view, digest]) {
  const slot = `${epoch}/${view}/${kind === NOTARIZE_KIND}`
  const choice = `${kind}/${Buffer.from(digest).toString('hex')}`
  if (!choices.has(slot)) choices.set(slot, choice)
  if (choices.size > REMEMBERED_VOTES) choices.delete(choices.keys().next().value)
  return choices.get(slot) === choice
}

async function answer(type, body) {
  if (type === HELLO) return body.toSpliced(HELLO_VOTES, 1, await Promise.all(body[HELLO_VOTES].filter(claimVote).map(copyVote)))
  if (type === HAVE) return body
  if (type === VOTE && !claimVote(body)) return
  if (type === VOTE) return copyVote(body)
  if (type === COMMITMENT_VOTE) return [...body.slice(0, 3), await sign(body[0], COMMITMENT_KIND, body[1], body[2])]
}

async function* readFrames(stream) {
  let buffer = Buffer.alloc(0)
  for await (const chunk of stream) {
    buffer = Buffer.concat([buffer, chunk.subarray()])
    while (buffer.length >= 4 && buffer.length >= 4 + buffer.readUInt32BE()) {
      const end = 4 + buffer.readUInt32BE()
      if (end > 4) yield decode(buffer.subarray(4, end))
      buffer = buffer.subarray(end)
    }
  }
}

async function serve(protocol, incoming, connection) {
  const outgoing = await connection.newStream(protocol)
  for await (const [type, body] of readFrames(incoming)) {
    const reply = await answer(type, body)
    const frame = reply && encode([type, reply])
    if (frame) outgoing.send(Buffer.concat([toBytes(frame.length, 4), frame]))
  }
}

for (const role of ['data', 'votes']) {
  const protocol = `/sequencer/${role}/2/${node.genesis_hash.slice(2, 18)}`
  const host = await createLibp2p({
    start: false,
    privateKey: await readKey(role),
    addresses: { listen: [node.validators[node.name][role].split('/p2p/')[0]] },
    transports: [tcp()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
  })
  await host.handle(protocol, (stream, connection) => serve(protocol, stream, connection).catch((error) => connection.abort(error)))
  await host.start()
}
