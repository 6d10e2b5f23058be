/** The pages on which to investigate an alarm. */
import { href, type Query } from '../../lib/href';
import type texts from '../../lib/i18n/en/overview';

type Link = [label: keyof typeof texts.links, href: string];

const events = (kind: string, search: string) => href(['events'], { kind, search });
const running = (query: Query): Link => ['configuration', href(['configuration', 'running'], query)];
const deadLetters = (queue: string): Link => [
  'deadLetters',
  href(['queues', queue], { tab: 'dead-letters' }),
];

export function alarmLinks(code: string, subject: string, node?: string): Link[] {
  switch (code) {
    case 'messages_discarded':
      return subject === 'denied'
        ? [
            ['deniedPublishes', events('denial', 'publish')],
            ['deniedDeliveries', events('drop', subject)],
          ]
        : [['clients', events('drop', subject)]];
    case 'messages_withheld':
      return [['deniedDeliveries', events('denial', 'subscribe')]];
    case 'messages_dropped':
      return [['clients', events('drop', 'slow_subscriber')]];
    case 'backlog_budget':
      return [['backlogs', href(['clients'], { sort: 'waiting' })]];
    case 'reconnects':
      return [['clients', href(['clients'], { order: 'newest' })]];
    case 'logins_refused':
    case 'auth_service':
    case 'auth_database':
    case 'token_keys':
      return [['logins', events('refusal', 'login')]];
    case 'queue_full':
    case 'queue_stalled':
      return subject.includes('flow:')
        ? [['flow', href(['flows', subject.replace('flow:', '')])]]
        : [['queue', href(['queues', subject])]];
    case 'queue_dead_letters':
      return [deadLetters(subject)];
    case 'flow_dead_letters':
      return [deadLetters(subject.replace(/[^/]+$/, 'flow:$&')), ['flow', href(['flows', subject])]];
    case 'flow_waits':
      return [['flow', href(['flows', subject])]];
    case 'flow_loses':
      return [['flows', href(['flows'])]];
    case 'site_silent':
    case 'site_conflict':
      return [['sites', href(['sites'])]];
    case 'tenant_at_quota':
      return [
        ['tenant', href(['tenants', subject])],
        ['clients', events('refusal', `$tenant/${subject}/ quota`)],
      ];
    case 'handshakes_failing':
      // These two causes concern no client certificate, and leave no event.
      return subject === 'client_alert' || subject === 'protocol'
        ? [running({ node, find: 'listeners.' })]
        : [['clients', events('refusal', 'tls')]];
    case 'client_certificates_expire':
    case 'certificate_expires':
    case 'certificate_expired':
    case 'certificate_refused':
    case 'ca_expires':
    case 'crl_expires':
    case 'crl_expired':
    case 'api_key_expires':
      return [['expiries', href(['configuration', 'expiries'])]];
    case 'config_refused':
      return [running({ node })];
    case 'archive_failing':
    case 'archive_gap':
    case 'failover_not_ready':
    case 'failover_degraded':
      return [running({ node, find: 'archive.' })];
    default:
      return [['nodes', href(['cluster'])]];
  }
}
