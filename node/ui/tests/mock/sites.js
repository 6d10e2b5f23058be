const report = { waiting: 0, oldest_ms: 0, dropped: 0, dead_letters: 0, paused: false };
const site = (name, changes) => ({
  name,
  user: name,
  link: true,
  connected: true,
  disconnected_for_ms: null,
  heartbeat_age_ms: 12_000,
  silent: false,
  conflict: false,
  report,
  queued: 0,
  dropped: 0,
  ...changes,
});

const sites = [
  site('bergen', { report: null }),
  site('narvik', {
    link: false,
    user: null,
    queued: null,
    dropped: null,
    report: { ...report, paused: true },
  }),
  site('oslo', {
    connected: false,
    silent: true,
    disconnected_for_ms: 7_200_000,
    heartbeat_age_ms: 7_230_000,
    report: { ...report, waiting: 48_210, oldest_ms: 31_000, dropped: 7, dead_letters: 2 },
    queued: 20,
    dropped: 3,
  }),
  site('tromso', { conflict: true }),
  site('tromso', { conflict: true, user: 'tromso-spare' }),
];

export const routes = {
  'GET /api/v1/sites': () => ({ sites: process.env.MOCK === 'empty' ? [] : sites, truncated: false }),
};
