// Decodes and encodes packets with the npm packages in the working directory. Each input line is a JSON object with
// the name of a codec, a packet, its fields, and a damaged packet. Each output line has what the npm package makes of
// them. Bytes are written in hex, times in milliseconds, 64-bit integers as strings.
'use strict'

const readline = require('readline')
const btp = require('btp-packet')
const ccp = require('ilp-protocol-ccp')
const ildcp = require('ilp-protocol-ildcp')
const ilp = require('ilp-packet')
const ilpV1 = require('ilp-packet-v1')
const oer = require('oer-utils')
const LiquidityCurve = require('ilp-routing').LiquidityCurve
const stream = require('ilp-protocol-stream/dist/src/packet')
const crypto = require('ilp-protocol-stream/dist/src/crypto')

const bytes = (hex) => Buffer.from(hex, 'hex')
const ascii = (text) => Buffer.from(text, 'ascii').toString('hex')
const SECRET = Buffer.alloc(32, 7)

// Converts the values of the npm packages to JSON.
function plain (value) {
  if (Buffer.isBuffer(value)) return value.toString('hex')
  if (value instanceof Date) return value.getTime()
  if (Array.isArray(value)) return value.map(plain)
  if (value === null || typeof value !== 'object') return value
  if (value.constructor.name === 'Long') return value.toString()
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, plain(field)]))
}

// Converts the named fields back.
function restore (value, names) {
  const fields = { ...value }
  for (const name of names) if (name in fields) fields[name] = bytes(fields[name])
  for (const name of ['expiresAt', 'triggeredAt']) if (name in fields) fields[name] = new Date(fields[name])
  return fields
}

const protocols = (list) => list.map((protocol) => restore(protocol, ['data']))

const FRAMES = {
  1: [stream.ConnectionCloseFrame, 'errorCode', 'errorMessage'],
  2: [stream.ConnectionNewAddressFrame, 'sourceAccount'],
  3: [stream.ConnectionMaxDataFrame, 'maxOffset'],
  4: [stream.ConnectionDataBlockedFrame, 'maxOffset'],
  5: [stream.ConnectionMaxStreamIdFrame, 'maxStreamId'],
  6: [stream.ConnectionStreamIdBlockedFrame, 'maxStreamId'],
  7: [stream.ConnectionAssetDetailsFrame, 'sourceAssetCode', 'sourceAssetScale'],
  16: [stream.StreamCloseFrame, 'streamId', 'errorCode', 'errorMessage'],
  17: [stream.StreamMoneyFrame, 'streamId', 'shares'],
  18: [stream.StreamMaxMoneyFrame, 'streamId', 'receiveMax', 'totalReceived'],
  19: [stream.StreamMoneyBlockedFrame, 'streamId', 'sendMax', 'totalSent'],
  20: [stream.StreamDataFrame, 'streamId', 'offset', 'data'],
  21: [stream.StreamMaxDataFrame, 'streamId', 'maxOffset'],
  22: [stream.StreamDataBlockedFrame, 'streamId', 'maxOffset'],
  23: [stream.StreamReceiptFrame, 'streamId', 'receipt']
}

const CODECS = {
  ilp: {
    decode (packet) {
      const { type, data } = ilp.deserializeIlpPacket(packet)
      return { type, ...data }
    },
    encode: ({ type, ...data }) =>
      ilp.serializeIlpPacket({ type, data: restore(data, ['executionCondition', 'fulfillment', 'data']) })
  },
  ilqp: {
    decode (packet) {
      const { type, data } = ilpV1.deserializeIlpPacket(packet)
      return type === 8 ? { type, ...data, data: ascii(data.data) } : { type, ...data }
    },
    encode ({ type, ...data }) {
      const fields = restore(data, ['liquidityCurve'])
      if (type === 8) fields.data = bytes(data.data).toString('ascii')
      return ilpV1.serializeIlpPacket({ type, data: fields })
    }
  },
  oer: {
    decode (packet) {
      const reader = new oer.Reader(packet)
      return {
        u8: reader.readUInt8(),
        u16: reader.readUInt16(),
        u32: reader.readUInt32(),
        u64: reader.readUInt64(),
        integer: reader.readVarUInt(),
        octets: reader.readVarOctetString()
      }
    },
    encode (value) {
      const writer = new oer.Writer()
      writer.writeUInt8(value.u8)
      writer.writeUInt16(value.u16)
      writer.writeUInt32(value.u32)
      writer.writeUInt64(value.u64)
      writer.writeVarUInt(value.integer)
      writer.writeVarOctetString(bytes(value.octets))
      return writer.getBuffer()
    }
  },
  btp: {
    decode (packet) {
      const { type, requestId, data } = btp.deserialize(packet)
      if (type === 2) data.data = Buffer.from(data.data, 'utf8')
      return { type, requestId, ...data }
    },
    encode ({ type, requestId, protocolData, ...data }) {
      const fields = restore(data, [])
      if (type === 2) fields.data = bytes(data.data).toString('utf8')
      return btp.serialize({ type, requestId, data: { ...fields, protocolData: protocols(protocolData) } })
    }
  },
  control: {
    decode: (packet) => ccp.deserializeCcpRouteControlRequestPayload(packet),
    encode: (value) => ccp.serializeCcpRouteControlRequestPayload(value)
  },
  update: {
    decode: (packet) => ccp.deserializeCcpRouteUpdateRequestPayload(packet),
    encode (value) {
      const property = (property) => property.isUtf8 ? property : restore(property, ['value'])
      const route = (route) => ({ ...restore(route, ['auth']), props: route.props.map(property) })
      return ccp.serializeCcpRouteUpdateRequestPayload({ ...value, newRoutes: value.newRoutes.map(route) })
    }
  },
  ildcp: {
    decode: (packet) => ildcp.deserializeIldcpResponse(packet),
    encode: (value) => ildcp.serializeIldcpResponse(value)
  },
  stream: {
    decode (packet) {
      const { sequence, ilpPacketType, prepareAmount, frames } = stream.Packet._deserializeUnencrypted(packet)
      // An empty address only asks for the asset, and the crate skips it.
      const kept = frames.filter((frame) => frame.sourceAccount !== '')
      // `toJSON` of some frames leaves out the data.
      const list = kept.map((frame) => ({ type: frame.type, ...frame, name: undefined }))
      return { sequence, ilpPacketType, prepareAmount, frames: list }
    },
    encode ({ sequence, ilpPacketType, prepareAmount, frames }) {
      const list = frames.map((frame) => {
        const [Frame, ...names] = FRAMES[frame.type]
        const fields = restore(frame, ['data', 'receipt'])
        return new Frame(...names.map((name) => fields[name]))
      })
      return new stream.Packet(sequence, ilpPacketType, prepareAmount, list)._serialize()
    }
  },
  encryption: {
    async decode (packet) {
      const plaintext = await crypto.decrypt(await crypto.generatePskEncryptionKey(SECRET), packet)
      const key = await crypto.generateFulfillmentKey(SECRET)
      return { plaintext, fulfillment: await crypto.generateFulfillment(key, packet) }
    },
    encode: async ({ plaintext }) =>
      crypto.encrypt(await crypto.generatePskEncryptionKey(SECRET), bytes(plaintext))
  },
  curve: {
    decode: (packet) => new LiquidityCurve(packet).points.map((point) => point.map((amount) => amount.toFixed(0))),
    encode: (value) => new LiquidityCurve(value).toBuffer()
  },
  // The first curve of `value` is the first part of the route.
  rates: {
    decode: () => null,
    encode ({ curves, sources, destinations }) {
      const [a, b] = curves.map((curve) => new LiquidityCurve(bytes(curve)))
      const amounts = (curve) => sources.map((source) => curve.amountAt(source).toFixed(0))
      return {
        amounts: amounts(a),
        reverse: destinations.map((destination) => a.amountReverse(destination).toFixed(0)),
        combined: amounts(a.combine(b)),
        joined: amounts(a.join(b))
      }
    }
  }
}

// Returns the result of an operation, or its error.
async function attempt (operation) {
  try {
    return { ok: plain(await operation()) }
  } catch (error) {
    return { error: String(error.message).split('\n')[0] }
  }
}

async function main () {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { codec, packet, value, damaged } = JSON.parse(line)
    const { decode, encode } = CODECS[codec]
    const decoded = await attempt(() => decode(bytes(packet)))
    const encoded = await attempt(() => encode(value))
    const changed = await attempt(() => decode(bytes(damaged)))
    process.stdout.write(JSON.stringify({ decoded, encoded, damaged: changed }) + '\n')
  }
}

main()
