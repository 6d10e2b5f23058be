import { language } from '../i18n/index.svelte';

/** For example `Not authorized (0x87)`, and what the server says about it. */
export function reasonText(code: number, detail?: string): string {
  const hex = `0x${code.toString(16).toUpperCase().padStart(2, '0')}`;
  const names: Record<number, string> = language.texts.reasons;
  const name = names[code];
  const text = name ? `${name} (${hex})` : hex;
  return detail ? `${text}: ${detail}` : text;
}
