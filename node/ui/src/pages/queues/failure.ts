import { language } from '../../lib/i18n/index.svelte';
import { reasonText } from '../../lib/mqtt/reasons';
import type { Failure } from './types';

/** The detail may come from a worker: pass the result through `short` or `visible`. */
export function failureText({ reason, reason_code, detail }: Failure): string {
  const name = language.texts.queues.reasons[reason] ?? reason;
  if (detail) return reason === 'flow_failed' ? detail : `${name}: ${detail}`;
  return reason_code === null ? name : `${name}: ${reasonText(reason_code)}`;
}
