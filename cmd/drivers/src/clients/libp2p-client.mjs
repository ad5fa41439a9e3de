// Fetches a free file from a node over libp2p, in a web page or in Node.js. Every block is checked against its CID.
import * as dagCbor from '@ipld/dag-cbor'
import { circuitRelayTransport } from '@libp2p/circuit-relay-v2'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { byteStream } from '@libp2p/utils'
import { webSockets } from '@libp2p/websockets'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { exporter } from 'ipfs-unixfs-exporter'
import { createLibp2p } from 'libp2p'
import { CID } from 'multiformats/cid'
import { sha256 } from 'multiformats/hashes/sha2'

// The number of bytes that the node may send before they are processed.
const CREDIT = 4 * 1024 * 1024

// Returns a libp2p client that nodes accept: they disconnect others by agent and protocols.
export async function createClient () {
  const client = await createLibp2p({
    nodeInfo: { userAgent: 'pop/web' },
    transports: [webSockets(), circuitRelayTransport()],
    connectionEncrypters: [noise()],
    streamMuxers: [yamux()],
    services: { identify: identify() },
    // By default, pages cannot connect to private addresses.
    connectionGater: { denyDialMultiaddr: () => false }
  })
  await client.handle('/pop/ping/1.0.0', async stream => {
    const bytes = byteStream(stream)
    await bytes.write(await bytes.read({ bytes: 32 }))
    await stream.close()
  }, { runOnLimitedConnection: true })
  return client
}

// Returns the content of a file as a Blob. `address` is the multiaddr of a node that has it, with its peer ID. `path` is the
// CID of the file, or that of a directory and the path below it.
export async function fetchFile (client, address, path) {
  const [cid, ...names] = path.split('/')
  const root = CID.parse(cid)
  const scope = { ...(names.length > 0 && { path: names }), what: 'entity' }
  const connection = await client.dial(multiaddr(address))
  const open = async protocol => {
    const stream = await connection.newStream(protocol, { runOnLimitedConnection: true })
    return byteStream(stream, { maxBufferSize: 4 * CREDIT })
  }
  const offers = await open('/pop/offer/1.0.0')
  const ask = { v: 1, req_id: random(), root, scope, max_price: '0', ttl_s: 10, reply_addrs: [], chain: 'none' }
  await offers.write(encode({ ask }))
  const { message: { offer } } = await read(offers)
  if (offer == null) throw new Error(`${address} does not offer ${path} for free`)

  const deal = await open('/pop/transfer/1.0.0')
  const held = { runs: [], wanted: 'all' }
  const request = { deal: random(), grant: { offer }, root, scope, held, payer: null, credit: CREDIT }
  await deal.write(encode({ open: request }))
  const blocks = new Map()
  while (true) {
    const { message, block } = await read(deal)
    if (block != null) {
      const digest = await sha256.digest(block)
      blocks.set(digest.digest.toString(), block)
      await deal.write(encode({ credit: { bytes: block.length } }))
    } else if (message.end != null) {
      break
    } else if (message.accept == null) {
      throw new Error(JSON.stringify(message))
    }
  }
  // The exporter asks for the CIDs in verified blocks, and finds only blocks with the right hash.
  const get = function * (cid) {
    const block = blocks.get(cid.multihash.digest.toString())
    if (block == null) throw new Error(`${cid} is missing`)
    yield block
  }
  const parts = []
  for await (const part of (await exporter(path, { get })).content()) parts.push(part)
  return new Blob(parts)
}

const random = () => crypto.getRandomValues(new Uint8Array(16))

// Returns a control frame: its type, the length as a varint, and DAG-CBOR.
function encode (message) {
  const body = dagCbor.encode(message)
  const head = [1]
  for (let length = body.length; ; length >>= 7) {
    if (length < 128) return new Uint8Array([...head, length, ...body])
    head.push((length & 127) | 128)
  }
}

// Reads a control frame or a block.
async function read (bytes) {
  const take = async count => (await bytes.read({ bytes: count })).subarray()
  const [type] = await take(1)
  if (type === 2) {
    const header = await take(47)
    const length = new DataView(header.buffer, header.byteOffset).getUint32(3)
    return { block: length === 0 ? new Uint8Array() : await take(length) }
  }
  let length = 0
  for (let shift = 0; ; shift += 7) {
    const [byte] = await take(1)
    length |= (byte & 127) << shift
    if (byte < 128) return { message: dagCbor.decode(await take(length)) }
  }
}
