/** Finds the subscriptions that clients were refused and still lack. Only the event log knows of them. */
import { api, connection, path } from '../../lib/api';
import { searchEvents } from '../events/search';
import type { LogEvent } from '../events/types';
import type { Client, Subscription } from './types';

const LIMIT = 1000;
/** Covers rounding, the age of the last poll, and skew between nodes. */
const SLACK_MS = 10_000;

/** The events' `topics` are the missing filters. `search` matches all of `clients`, which were read at `readAtMs`. */
export async function refusedSubscriptions(
  clients: Client[],
  search: string,
  readAtMs: number,
  signal: AbortSignal,
): Promise<LogEvent[]> {
  if (clients.length === 0) return [];
  const { events } = await searchEvents({ search: `subscribe ${search}`, limit: LIMIT }, signal);
  const refusals = events.filter(({ action }) => action === 'subscribe' || action === 'presubscribe');

  async function outstanding(client: Client): Promise<LogEvent[]> {
    const connectedAtMs = readAtMs + connection.skewMs - (client.connected_for_s ?? 0) * 1000 - SLACK_MS;
    // A client that resumes its session need not subscribe again, so earlier refusals still apply.
    const own = refusals.filter(
      ({ subject, last_ms, topics }) =>
        subject === client.id && (last_ms >= connectedAtMs || (!client.clean_start && topics.length > 0)),
    );
    if (own.length === 0 || client.subscriptions === 0) return own;
    // The client may have left since it was listed.
    const held = await api
      .get<{ subscriptions: Subscription[] }>(
        path`clients/${client.id}/subscriptions`,
        { limit: LIMIT },
        signal,
      )
      .catch(() => null);
    return own.flatMap((event) => {
      const topics = event.topics.filter(
        (topic) => !held?.subscriptions.some(({ filter }) => filter === topic),
      );
      return topics.length > 0 || event.topics.length === 0 ? [{ ...event, topics }] : [];
    });
  }
  return (await Promise.all(clients.map(outstanding))).flat();
}
