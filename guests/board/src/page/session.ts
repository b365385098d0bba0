// The client, and the signed-in user, who is remembered across visits.

import { useState } from 'react';

import { Client } from './client/index.js';

export interface Session {
  name: string;
  token: string;
}

const stored = () => JSON.parse(localStorage.getItem('session') ?? 'null') as Session | null;

export const client = new Client({ token: stored()?.token });

export function useSession() {
  const [session, setSession] = useState(stored);
  function change(next: Session | null) {
    localStorage.setItem('session', JSON.stringify(next));
    client.connection.setToken(next?.token ?? null);
    setSession(next);
  }
  return [session, change] as const;
}
