import { untrack } from 'svelte';

/** The number of items on all pages; a lower bound unless `exact`. */
interface Total {
  count: number;
  exact: boolean;
}

/** A page of a listing, as the API sends it. */
interface Part {
  /** The cursor of the next page; `null` on the last one. */
  next: string | null;
  /** Nodes that did not answer. */
  unanswered?: string[];
  total?: Total;
  /** The items have a name of their own: `clients`, `messages`. */
  [name: string]: unknown;
}

type Get = (cursor: string | undefined, signal: AbortSignal) => Promise<Part>;

/** A page of the API may have few items although more follow: then the next ones are asked for, up to these limits. */
const ENOUGH = 50;
const SEARCH_MS = 5000;

/** A listing of the API, of which people see as much as they ask for. `<Listed of={…}>` shows it. */
export class Paged<T> {
  items = $state.raw<T[]>([]);
  total = $state.raw<Total>();
  /** Some page so far may have omitted items. */
  incomplete = $state(false);
  more = $state(false);
  unanswered = $state.raw<string[]>([]);
  error = $state.raw<unknown>(null);
  busy = $state(true);
  #next: string | null = null;
  #round = $state(0);
  #stop = new AbortController();
  #name: string;
  #get: Get;

  constructor(name: string, get: Get) {
    this.#name = name;
    this.#get = get;
    $effect(() => {
      void this.#round;
      const stop = new AbortController();
      const first = get(undefined, stop.signal);
      untrack(() => {
        this.#stop = stop;
        this.total = undefined;
        this.incomplete = false;
        void this.#add(first, []);
      });
      return () => stop.abort();
    });
  }

  showMore(): void {
    if (this.#next !== null && !this.busy) {
      void this.#add(this.#get(this.#next, this.#stop.signal), this.items);
    }
  }

  reload(): void {
    this.#round += 1;
  }

  async #add(page: Promise<Part>, before: T[]): Promise<void> {
    const { signal } = this.#stop;
    const until = Date.now() + SEARCH_MS;
    let unanswered = before.length > 0 ? this.unanswered : [];
    this.busy = true;
    this.error = null;
    try {
      for (let items = before; ;) {
        const part = await page;
        if (signal.aborted) return;
        items = [...items, ...(part[this.#name] as T[])];
        const silent = part.unanswered ?? [];
        unanswered = [...unanswered, ...silent.filter((node) => !unanswered.includes(node))];
        this.items = items;
        this.unanswered = unanswered;
        this.total = part.total;
        this.incomplete ||= part.total?.exact === false;
        this.#next = part.next;
        this.more = part.next !== null;
        if (part.next === null || items.length - before.length >= ENOUGH || Date.now() > until) break;
        page = this.#get(part.next, signal);
      }
    } catch (error) {
      if (signal.aborted) return;
      this.error = error;
    }
    this.busy = false;
  }
}

/**
 * Calls `get` now, when a state that it reads before its first `await` changes, and for more items. `name`: what the API
 * calls the items.
 */
export function paged<T>(name: string, get: Get): Paged<T> {
  return new Paged(name, get);
}
