// The client, the user's token, and the room that the page's address names.

import { Client } from './client/index.js';

export const token = () => localStorage.getItem('chat-token');

export const client = new Client({ token: token() ?? undefined });

export function setToken(next: string | null): void {
  if (next) localStorage.setItem('chat-token', next);
  else localStorage.removeItem('chat-token');
  client.connection.setToken(next);
}

export function randomId(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(24));
  return Array.from(bytes, (byte) => (byte % 32).toString(32)).join('');
}

if (!location.hash) history.replaceState(null, '', `#${randomId().slice(-8)}/${randomId()}`);
addEventListener('hashchange', () => location.reload());

const [roomId = '', secret = ''] = location.hash.slice(1).split('/');
export const room = `room:${roomId}` as const;
export const invitation = secret;

async function request(path: string, init?: RequestInit): Promise<Response> {
  const headers = { authorization: `Bearer ${token()}` };
  const response = await fetch(`rooms/${encodeURIComponent(roomId)}/${path}`, { ...init, headers });
  if (response.ok) return response;
  throw new Error(((await response.json()) as { error: Error }).error.message);
}

export const upload = (file: File) =>
  request(`uploads/${encodeURIComponent(file.name)}`, { method: 'PUT', body: file });

/** A plain link would not carry the token. */
export async function download(id: string, name: string): Promise<void> {
  const response = await request(`files/${encodeURIComponent(id)}`);
  const href = URL.createObjectURL(await response.blob());
  Object.assign(document.createElement('a'), { href, download: name }).click();
  URL.revokeObjectURL(href);
}
