// The nodes of the tests in main.rs, with the npm packages of Interledger. The arguments are the name of a
// node and its settings. It prints JSON lines, and executes the commands that it reads.

'use strict'

const net = require('net')
const readline = require('readline')
const { createRequire } = require('module')

const load = createRequire(process.cwd() + '/')
// The arguments of `node -e` begin at 1.
const [name, settings] = [process.argv[1], JSON.parse(process.argv[2])]

// Servers that take only a port would listen on all interfaces.
const listen = net.Server.prototype.listen
net.Server.prototype.listen = function (port, ...rest) {
  return listen.call(this, port, ...(typeof port === 'number' ? ['127.0.0.1'] : []), ...rest)
}

const print = value => console.log(JSON.stringify(value))
const listening = async server => {
  if (!server.listening) await new Promise(resolve => server.once('listening', resolve))
  return server.address().port
}

// Prints the result of `run` for each line of the input.
const serve = run => {
  readline.createInterface({ input: process.stdin }).on('line', line => {
    run(JSON.parse(line)).then(print, error => print({ error: String(error.message || error) }))
  }).on('close', () => process.exit())
}

const btpClient = (url, token) => {
  const Btp = load('ilp-plugin-btp')
  return new Btp({ server: `btp+ws://:${token}@${url}` })
}

const btpServer = secret => {
  const Btp = load('ilp-plugin-btp')
  return new Btp({ listener: { secret, wsOpts: { host: '127.0.0.1', port: 0 } } })
}

// Fulfills every packet with the preimage of 32 zeros, and returns its data. Sends the packets that it reads.
const startPlugin = plugin => {
  const { deserializeIlpPrepare, serializeIlpFulfill } = load('ilp-packet')
  plugin.registerDataHandler(async packet => {
    const { data } = deserializeIlpPrepare(packet)
    return serializeIlpFulfill({ fulfillment: Buffer.alloc(32), data })
  })
  serve(async ({ packet }) => {
    const response = await plugin.sendData(Buffer.from(packet, 'hex'))
    return { packet: response.toString('hex') }
  })
}

const loadStream = () => {
  // Since Node.js 18, streams have a getter `closed`, which the package assigns to.
  const { DataAndMoneyStream } = load('ilp-protocol-stream/dist/src/stream')
  Object.defineProperty(DataAndMoneyStream.prototype, 'closed', {
    get () { return this._isClosed },
    set (value) { this._isClosed = value }
  })
  return load('ilp-protocol-stream')
}

const nodes = {
  async btpClient ({ url, token }) {
    const plugin = btpClient(url, token)
    startPlugin(plugin)
    await plugin.connect()
    print({ ready: true })
  },

  async btpServer ({ token }) {
    const plugin = btpServer(token)
    startPlugin(plugin)
    const connected = plugin.connect()
    print({ port: await listening(plugin._wss._server) })
    await connected
    print({ ready: true })
  },

  async http ({ url, token }) {
    const Http = load('ilp-plugin-http')
    const plugin = new Http({
      incoming: { port: 0, staticToken: token },
      outgoing: { url: `http://${url}/ilp`, staticToken: token }
    })
    startPlugin(plugin)
    await plugin.connect()
    print({ port: await listening(plugin._httpServer) })
  },

  // A connector with two accounts: `pop`, whose server is at `url`, and `bob`, who receives money.
  async connector ({ url, token }) {
    const { createApp } = load('ilp-connector')
    const container = load('reduct')()
    const { createServer } = loadStream()
    const bob = btpServer('bob')
    const account = (relation, plugin) => ({
      relation,
      plugin,
      assetCode: 'FIL',
      assetScale: 9,
      balance: { maximum: '1000000000' },
      maxPacketAmount: '30000',
      sendRoutes: false,
      receiveRoutes: false
    })
    const app = createApp({
      env: 'test',
      ilpAddress: 'test.npm',
      backend: 'one-to-one',
      spread: 0,
      accounts: { pop: account('peer', btpClient(url, token)), bob: account('child', bob) },
      routes: [{ targetPrefix: 'test.npm.bob', peerId: 'bob' }]
    }, container)
    const started = app.listen()
    while (!bob._wss) await new Promise(resolve => setTimeout(resolve, 10))
    const port = await listening(bob._wss._server)
    const receiver = createServer({ plugin: btpClient(`127.0.0.1:${port}`, 'bob') })
    await started
    const server = await receiver
    let received = 0n
    server.on('connection', connection => connection.on('stream', stream => {
      stream.setReceiveMax('1000000000')
      stream.on('money', amount => { received += BigInt(amount) })
    }))
    const { destinationAccount, sharedSecret } = server.generateAddressAndSecret()
    print({ destination_account: destinationAccount, shared_secret: sharedSecret.toString('base64') })
    const middlewares = container(load('ilp-connector/dist/services/middleware-manager').default)
    serve(async () => {
      const { accounts } = middlewares.getMiddleware('balance').getStatus()
      return { received: String(received), pop: accounts.pop.balance, bob: accounts.bob.balance }
    })
  },

  async sender ({ url, token, destination, secret, amount }) {
    const { createConnection } = loadStream()
    const connection = await createConnection({
      plugin: btpClient(url, token),
      destinationAccount: destination,
      sharedSecret: Buffer.from(secret, 'base64'),
      slippage: 0
    })
    await connection.createStream().sendTotal(amount)
    await connection.end()
    print({ sent: connection.totalSent, delivered: connection.totalDelivered })
    process.exit()
  }
}

nodes[name](settings).catch(error => {
  print({ error: String(error.stack || error) })
  process.exit(1)
})
