// A stock js-libp2p peer for test_js_libp2p.py. It echoes the bytes of a stream and answers each gossip message.
// Usage: node peer.mjs SEED_HEX PROTOCOL TOPIC [ADDRESS_TO_DIAL]. It prints its address and exits when stdin closes.
import { createHash } from 'node:crypto'
import { noise } from '@chainsafe/libp2p-noise'
import { yamux } from '@chainsafe/libp2p-yamux'
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { gossipsub } from '@libp2p/gossipsub'
import { identify } from '@libp2p/identify'
import { tcp } from '@libp2p/tcp'
import { multiaddr } from '@multiformats/multiaddr'
import { createLibp2p } from 'libp2p'

const [seed, protocol, topic, target] = process.argv.slice(2)
process.stdin.on('end', () => process.exit()).resume()

const msgIdFn = ({ topic, data }) => createHash('sha256').update(`${topic}\0`).update(data).digest().subarray(0, 20)
const node = await createLibp2p({
  privateKey: await generateKeyPairFromSeed('Ed25519', Buffer.from(seed, 'hex')),
  addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  services: { identify: identify(), pubsub: gossipsub({ msgIdFn }) },
})

const { pubsub } = node.services
pubsub.addEventListener('message', ({ detail }) => pubsub.publish(topic, Buffer.from(detail.data).reverse()))
pubsub.subscribe(topic)

// Each side of a stream sends on a stream that it opened.
const outgoing = Promise.withResolvers()
node.addEventListener('connection:open', ({ detail }) => outgoing.resolve(detail.newStream(protocol)))
await node.handle(protocol, async (incoming) => {
  for await (const chunk of incoming) {
    const stream = await outgoing.promise
    stream.send(chunk)
  }
})

if (target) await node.dial(multiaddr(target))
console.log(node.getMultiaddrs()[0].toString())
