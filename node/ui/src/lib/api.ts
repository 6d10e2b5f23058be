/** Calls of the node's HTTP API. Each throws an `ApiError` that says why it failed. */

export type Role = 'viewer' | 'operator' | 'admin' | 'publisher' | 'groups' | 'reviewer';

export class ApiError extends Error {
  constructor(
    /** HTTP status; 0: no answer. */
    readonly status: number,
    /** The API's word for it, such as `unsafe`; `unreachable`, `unsure` and `sso` are this page's own. */
    readonly code: string,
    message: string,
    /** The field of a flow that is wrong, and the place in it, an offset in bytes. */
    readonly place: { field?: string; at?: number } = {},
  ) {
    super(message);
  }
}

type Query = Record<string, string | number | boolean | null | undefined>;

/** A path with its parts encoded: path`clients/${id}/events`. */
export function path(texts: TemplateStringsArray, ...parts: (string | number)[]): string {
  return texts.reduce((whole, text, at) => whole + encodeURIComponent(parts[at - 1] ?? '') + text);
}

/** The address that the page came from. It may have a path, behind a proxy. */
export const home = new URL('./', document.baseURI).href;

/** What all calls share. */
export const connection = {
  /** The node that is asked; another one than `home` if that is dead. */
  base: home,
  /** The addresses of all nodes that were last seen up. */
  members: (): string[] => [],
  /** An API key, or a token of the OpenID provider. */
  key: null as string | null,
  /** How far the node's clock is ahead of the browser's, to about a second. */
  skewMs: 0,
  /** Replaces a token that is about to expire. */
  refresh: async (): Promise<void> => {},
  /** Finds another node if the present one is dead; says whether it did. */
  recover: async (): Promise<boolean> => false,
  /** This key is not valid any more; `null`: one is needed now. */
  refused: (key: string | null): void => void key,
  /** A request succeeded, but the node doubts that it does what was meant. */
  warned: (text: string): void => void text,
};

export async function request(
  method: string,
  route: string,
  { query = {}, body, signal }: { query?: Query; body?: unknown; signal?: AbortSignal } = {},
): Promise<Response> {
  await connection.refresh();
  const headers: Record<string, string> = {};
  const { key } = connection;
  if (key) headers.Authorization = `Bearer ${key}`;
  // A blob says its type itself.
  const isReady = body === undefined || typeof body === 'string' || body instanceof Blob;
  if (!isReady) headers['Content-Type'] = 'application/json';
  const send = () => {
    const url = new URL(`api/v1/${route}`, connection.base);
    for (const [name, value] of Object.entries(query)) {
      if (value !== null && value !== undefined && value !== '') url.searchParams.set(name, String(value));
    }
    return fetch(url, {
      method,
      headers,
      signal,
      body: isReady ? body : JSON.stringify(body),
      cache: 'no-store',
      credentials: 'omit',
    });
  };
  let response;
  try {
    response = await send();
  } catch (error) {
    if (signal?.aborted) throw error;
    const recovered = await connection.recover();
    // A change is not repeated: it may have been made.
    if (method !== 'GET') throw new ApiError(0, 'unsure', '');
    if (!recovered) throw new ApiError(0, 'unreachable', '');
    response = await send().catch(() => {
      throw new ApiError(0, 'unreachable', '');
    });
  }
  connection.skewMs = Date.parse(response.headers.get('date') ?? '') + 500 - Date.now() || 0;
  const warning = response.headers.get('rookery-warning');
  if (warning) connection.warned(warning);
  if (response.ok) return response;
  const error = await errorOf(response);
  if (response.status === 401) connection.refused(key);
  throw error;
}

/** The error in a failed response of the API. */
export async function errorOf(response: Response): Promise<ApiError> {
  const failure = parse(await response.text())?.error;
  return new ApiError(
    response.status,
    failure?.code ?? 'internal',
    failure?.message ?? `HTTP ${response.status}`,
    { field: failure?.field, at: failure?.at },
  );
}

interface Failure {
  code?: string;
  message?: string;
  field?: string;
  at?: number;
}

function parse(text: string): { error?: Failure } | null {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

async function json<T>(method: string, route: string, query?: Query, body?: unknown, signal?: AbortSignal) {
  const response = await request(method, route, { query, body, signal });
  const text = await response.text();
  return (text ? JSON.parse(text) : null) as T;
}

export const api = {
  get: <T>(route: string, query?: Query, signal?: AbortSignal) =>
    json<T>('GET', route, query, undefined, signal),
  post: <T = null>(route: string, body?: unknown, query?: Query) => json<T>('POST', route, query, body),
  put: <T = null>(route: string, body?: unknown, query?: Query) => json<T>('PUT', route, query, body),
  delete: <T = null>(route: string, query?: Query) => json<T>('DELETE', route, query),
};
