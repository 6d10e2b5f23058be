import access from './zh/access';
import clients from './zh/clients';
import cluster from './zh/cluster';
import common from './zh/common';
import configuration from './zh/configuration';
import events from './zh/events';
import flows from './zh/flows';
import messages from './zh/messages';
import overview from './zh/overview';
import queues from './zh/queues';
import reasons from './zh/reasons';
import sites from './zh/sites';
import streams from './zh/streams';
import tenants from './zh/tenants';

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
