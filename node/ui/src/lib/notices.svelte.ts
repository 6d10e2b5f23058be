import { connection } from './api';

/** Short messages about what was done, which go away by themselves, and warnings, which stay until they are closed. */
class Notices {
  list = $state<{ id: number; text: string }[]>([]);
  #last = 0;

  add(text: string): void {
    const id = ++this.#last;
    this.list.push({ id, text });
    setTimeout(() => this.remove(id), 6000);
  }

  warn(text: string): void {
    if (!this.list.some((notice) => notice.text === text)) this.list.push({ id: ++this.#last, text });
  }

  remove(id: number): void {
    this.list = this.list.filter((notice) => notice.id !== id);
  }
}

export const notices = new Notices();
connection.warned = (text) => notices.warn(`⚠ ${text}`);
