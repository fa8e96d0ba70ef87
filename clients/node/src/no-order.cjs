// Requests without a valid order, which their first attempt may have removed from the session.
'use strict'

const { OncedError, alreadyPaid, otherRequest, outcomeUnknown } = require('./errors.cjs')
const { sleep } = require('./limits.cjs')
const { hasOtherTag } = require('./tags.cjs')

const recordPollInterval = 200

/**
 * Returns the finished record of such a request, or throws its refusal. It only reads, because a reserve could start an
 * attempt that holds no order.
 * @param {import('./operation.cjs').Operation} operation
 * @param {number} wait for a running attempt, in milliseconds
 * @returns {Promise<import('./types.cjs').KeyRecord>}
 */
async function findWithoutOrder({ client, id, options }, wait) {
  for (const deadline = performance.now() + wait; ; await sleep(recordPollInterval)) {
    const record = await client.get(id.key, options).catch(error => { throw error.code === 'key_not_found' ? id.noOrder : error })
    if (record.state === 'expired') throw new OncedError('key_expired', 'the key was already used, and its response is no longer kept')
    const isSame = record.fingerprint === id.fingerprint ? !hasOtherTag(id, record.owner) : record.owner?.endsWith(id.tag)
    if (!isSame) throw otherRequest()
    if (record.order_status === 'paid') throw alreadyPaid() // Its response is a placeholder.
    if (record.state === 'completed') return record
    if (record.state !== 'in_progress') throw Object.assign(outcomeUnknown(false), { status: 409 })
    if (performance.now() >= deadline) throw new OncedError('request_in_progress', 'the first request with this key is still running', { retry_after: 1 })
  }
}

module.exports = { findWithoutOrder }
