/** Translates the English descriptions of events. */
import reasons from '../../lib/i18n/en/reasons';
import { causes, sentences } from '../../lib/i18n/zh/causes';
import chineseReasons from '../../lib/i18n/zh/reasons';
import tenants from '../../lib/i18n/zh/tenants';

const reasonNames: Record<string, string> = chineseReasons;
const phrases = new Map<string, string | undefined>([
  ...Object.entries(reasons).map(([code, name]) => [name, reasonNames[code]] as const),
  ...Object.entries(causes),
  ...Object.entries(tenants.resources),
]);

/** `undefined` for unknown wording, as from a node of another version. */
export function inChinese(text: string): string | undefined {
  if (phrases.has(text)) return phrases.get(text);
  for (const [pattern, translate] of sentences) {
    const parts = pattern.exec(text)?.groups;
    if (!parts) continue;
    const cause = inChinese(parts.cause ?? '');
    return cause && translate({ ...parts, cause });
  }
  const parts = text.split(': ').map((part) => phrases.get(part));
  return parts.every(Boolean) ? parts.join('：') : undefined;
}
