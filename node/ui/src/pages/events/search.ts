import { api } from '../../lib/api';
import type { EventList } from './types';

const SEARCH_MAX_BYTES = 256;

export interface EventQuery {
  search: string;
  kind?: string;
  since_s?: string;
  limit?: number;
}

/** Truncates the search to what the API accepts, because a client ID can be longer. */
export function searchEvents(query: EventQuery, signal: AbortSignal): Promise<EventList> {
  const { read } = new TextEncoder().encodeInto(query.search, new Uint8Array(SEARCH_MAX_BYTES));
  return api.get('events', { ...query, search: query.search.slice(0, read) }, signal);
}
