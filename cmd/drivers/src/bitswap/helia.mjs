// A Helia node on loopback that has only Bitswap: no DHT, no bootstrap peers, no HTTP gateways.
//
//   node helia.mjs serve FOLDER              prints its address and the CID of the folder, and serves it
//   node helia.mjs get ADDRESS CID TARGET    fetches a file or folder from a peer

import { createReadStream } from 'node:fs'
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { withBitswap } from '@helia/bitswap'
import { withLibp2pLight } from '@helia/libp2p'
import { unixfs } from '@helia/unixfs'
import { identify } from '@libp2p/identify'
import { noise } from '@libp2p/noise'
import { tcp } from '@libp2p/tcp'
import { yamux } from '@libp2p/yamux'
import { multiaddr } from '@multiformats/multiaddr'
import { createHeliaLight } from 'helia'
import { CID } from 'multiformats/cid'

const helia = withBitswap(withLibp2pLight(createHeliaLight(), {
  addresses: { listen: ['/ip4/127.0.0.1/tcp/0'] },
  transports: [tcp()],
  connectionEncrypters: [noise()],
  streamMuxers: [yamux()],
  services: { identify: identify() }
}))
await helia.start()
const fs = unixfs(helia)

async function add (folder) {
  let cid = await fs.addDirectory()
  for (const entry of await readdir(folder, { withFileTypes: true })) {
    const path = join(folder, entry.name)
    const child = entry.isDirectory() ? await add(path) : await fs.addByteStream(createReadStream(path))
    cid = await fs.cp(child, cid, entry.name)
  }
  return cid
}

async function get (cid, target) {
  if ((await fs.stat(cid)).type !== 'directory') {
    return writeFile(target, fs.cat(cid))
  }
  await mkdir(target)
  for await (const entry of fs.ls(cid)) {
    await get(entry.cid, join(target, entry.name))
  }
}

const [action, ...args] = process.argv.slice(2)
if (action === 'serve') {
  console.log(`${helia.libp2p.getMultiaddrs()[0]} ${await add(args[0])}`)
} else {
  await helia.libp2p.dial(multiaddr(args[0]))
  await get(CID.parse(args[1]), args[2])
  process.exit(0)
}
