// CommonJS, so that `import` and `require` get the same module on every Node.js 20.
const { OutcomeUnknownError, TransactionLostError, isOutcomeUnknown } = require("./lib/errors.js");
const { failover } = require("./lib/failover.js");
const { transact } = require("./lib/transact.js");

module.exports = { OutcomeUnknownError, TransactionLostError, failover, isOutcomeUnknown, transact };
