// What the chat needs in the cluster: a stream, a work queue, three flows and an ACL rule.

import { RECALL, SENDER, STREAM } from '../client/src/formats.js'

export const QUEUE = 'chat-agent'
export const JOBS = 'chat/jobs/+'

const FLOWS = {
  // A receiver's PUBACK becomes the sender's delivery tick. Receipts have no id, and copies come from the receiver.
  'chat-delivered': {
    sql: `SELECT topic(3) AS org, from_username AS sender, username AS receiver, user_properties.id AS message
          FROM "$events/message_acked"
          WHERE topic =~ '/e/+/im/u/+' AND username != from_username AND message IS NOT NULL`,
    to: `topic:/e/\${org}/delivered/\${sender}`
  },
  // The sixth byte is the kind of the first item.
  'chat-recalls': {
    sql: `SELECT topic, user_properties."${SENDER}" AS sender, user_properties.to AS "to",
            base64_encode(payload) AS message
          FROM "/e/+/im/+/+"
          WHERE subbits(payload, 41, 8) = ${RECALL}`,
    to: 'topic:chat/jobs/recall',
    guarantee: 'cluster'
  },
  'chat-presence': {
    sql: 'SELECT payload.username AS uid, payload.devices AS devices FROM "$presence/users/+"',
    to: 'topic:chat/jobs/presence',
    order_by: `\${uid}`,
    guarantee: 'cluster'
  }
}

/** @param {import('./rookery.js').Rookery} rookery */
export async function provision(rookery) {
  // An existing stream keeps the retention that its operator has set.
  if (!(await rookery.callIfFound('GET', `streams/${STREAM}`))) {
    await rookery.call('PUT', `streams/${STREAM}`, { filters: ['/e/+/im/+/+', '/e/+/delivered/+'], max_age_ms: null })
  }
  await rookery.call('PUT', `queues/${QUEUE}`, { filters: [JOBS], max_attempts: 20, prefetch: 8 })
  for (const [name, flow] of Object.entries(FLOWS)) await rookery.call('PUT', `flows/${name}`, flow)
  // The cluster checks group subscriptions against its own rules, also for members who are offline.
  const rule = `allow user * subscribe ${['im', 'notice', 'typing'].map((area) => `/e/+/${area}/g/\${group}`).join(' ')}`
  const { rules, revision } = await rookery.call('GET', 'rules')
  if (!rules.includes(rule)) await rookery.call('PUT', 'rules', { rules: [...rules, rule], revision })
}
