// Sends one payment with @interledger/pay for the tests in interledger_pay.rs, and prints the result as JSON.

'use strict'

const http = require('http')
const { createRequire } = require('module')

const load = createRequire(process.cwd() + '/')
const { setupPayment, startQuote, pay, closeConnection } = load('@interledger/pay')
const Btp = load('ilp-plugin-btp')
// The arguments of `node -e` begin at 1.
const { server, token, spspPort, path, amount } = JSON.parse(process.argv[1])

// The library refuses URLs with a port.
http.globalAgent.defaultPort = spspPort

const finish = result => {
  console.log(JSON.stringify(result))
  process.exit()
}
setTimeout(() => finish({ error: 'timeout' }), 60000)

const send = async () => {
  const plugin = new Btp({ server: `btp+ws://:${token}@${server}` })
  await plugin.connect()
  const destination = await setupPayment({ plugin, destinationAccount: `http://127.0.0.1/${path}` })
  const sourceAsset = { code: 'FIL', scale: 9 }
  const quote = await startQuote({ plugin, destination, amountToSend: amount, sourceAsset, prices: { FIL: 4, USD: 1 } })
  const { error, amountDelivered } = await pay({ plugin, destination, quote })
  await closeConnection(plugin, destination)
  const { code, scale } = destination.destinationAsset
  return { error, code, scale, delivered: String(amountDelivered) }
}

send().then(finish, error => finish({ error: String(error.stack || error) }))
