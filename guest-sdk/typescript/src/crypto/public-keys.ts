// Adds the algorithms with public keys to `crypto.subtle`.

import { ELLIPTIC } from './curves.ts';
import { RSA } from './rsa.ts';
import { algorithms } from './subtle.ts';

export function install(): void {
  Object.assign(algorithms, ELLIPTIC, RSA);
}
