// Greets a node with stock js-libp2p, and prints the verified address of each peer record in its answer.
// Usage: node records.mjs PROTOCOL ADDRESS_TO_DIAL ADDRESS_TO_ADVERTISE
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { tcp } from '@libp2p/tcp'
import { decode, encode } from '@msgpack/msgpack'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'

const [protocol, target, advertised] = process.argv.slice(2)
const privateKey = await generateKeyPair('Ed25519')
const node = await createLibp2p({ privateKey, transports: [tcp()], connectionEncrypters: [noise()], streamMuxers: [yamux()] })
const own = await RecordEnvelope.seal(new PeerRecord({ peerId: node.peerId, multiaddrs: [multiaddr(advertised)] }), privateKey)

const greeting = encode([new Uint8Array(32), 'follower', [own.marshal()]])
const length = Buffer.alloc(4)
length.writeUInt32BE(greeting.length)
const stream = await node.dialProtocol(multiaddr(target), protocol)
stream.send(Buffer.concat([length, greeting]))

const chunks = []
for await (const chunk of stream) chunks.push(chunk.subarray())
const [, , envelopes] = decode(Buffer.concat(chunks).subarray(length.length))
for (const bytes of envelopes) {
  const envelope = await RecordEnvelope.openAndCertify(bytes, PeerRecord.DOMAIN)
  const record = PeerRecord.createFromProtobuf(envelope.payload)
  console.log(`${record.multiaddrs[0]}/p2p/${record.peerId}`)
}
await node.stop()
