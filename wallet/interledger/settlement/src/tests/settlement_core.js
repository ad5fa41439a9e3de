// A settlement engine based on ilp-settlement-core, whose money is only counted.
//
// Standard input has commands: `credit ACCOUNT AMOUNT` for a received payment, `message ACCOUNT TEXT`, and `total`.
// Standard output has one line of JSON for each event and each response.
const net = require('net')
const print = (value) => process.stdout.write(JSON.stringify(value) + '\n')

// The library listens on all interfaces.
const listen = net.Server.prototype.listen
net.Server.prototype.listen = function (port) {
  return listen.call(this, port, '127.0.0.1', () => print({ port: this.address().port }))
}

const { startServer } = require('ilp-settlement-core')
const { BigNumber } = require('bignumber.js')
const connectorUrl = process.argv[1]

startServer(async (services) => {
  let settled = new BigNumber(0)
  require('readline').createInterface({ input: process.stdin }).on('line', async (line) => {
    const [command, account, value] = line.split(' ')
    if (command === 'credit') await services.creditSettlement(account, new BigNumber(value))
    const reply = command === 'message' ? await services.sendMessage(account, value) : null
    print({ command, reply, settled: settled.toFixed() })
  }).on('close', () => process.exit())
  return {
    async settle(account, amount) {
      settled = settled.plus(amount)
      return amount
    },
    async handleMessage(account, message) {
      return { account, message }
    }
  }
}, undefined, { connectorUrl, port: '0' })
