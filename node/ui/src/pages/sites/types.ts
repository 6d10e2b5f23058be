export interface Site {
  name: string;
  user: string | null;
  link: boolean;
  connected: boolean;
  disconnected_for_ms: number | null;
  heartbeat_age_ms: number | null;
  silent: boolean;
  conflict: boolean;
  report: {
    waiting: number;
    oldest_ms: number;
    dropped: number;
    dead_letters: number;
    paused: boolean;
  } | null;
  queued: number | null;
  dropped: number | null;
}
