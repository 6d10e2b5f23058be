export interface Listener {
  node: string;
  name: string;
  address: string;
  url: string;
  require_client_cert: boolean;
  connections: number;
  connections_max: number | null;
  accept_rate_per_s: number | null;
  durability: string;
  proxy_protocol: boolean;
}

export interface ConfigKey {
  key: string;
  /** `null` for a secret that is set. */
  value: unknown;
  origin: string;
  applies: 'restart' | 'new_connections' | 'reload';
  pending?: { value: unknown; origin: string };
}

export interface RunningConfig {
  node: string;
  file: string | null;
  read_at_s: number;
  /** Why the last reload failed. */
  error?: string;
  keys: ConfigKey[];
}
