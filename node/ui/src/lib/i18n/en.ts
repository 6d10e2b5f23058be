import access from './en/access';
import clients from './en/clients';
import cluster from './en/cluster';
import common from './en/common';
import configuration from './en/configuration';
import events from './en/events';
import flows from './en/flows';
import messages from './en/messages';
import overview from './en/overview';
import queues from './en/queues';
import reasons from './en/reasons';
import sites from './en/sites';
import streams from './en/streams';
import tenants from './en/tenants';

export default {
  access,
  clients,
  cluster,
  common,
  configuration,
  events,
  flows,
  messages,
  overview,
  queues,
  reasons,
  sites,
  streams,
  tenants,
};
