// It is imported before the modules of a guest that uses cryptography.

import host from 'vnode:host/crypto@0.1.0';

import { provide, type Native } from '../crypto/native.ts';

const withPlainErrors = (call: (...args: unknown[]) => unknown) =>
  (...args: unknown[]) => {
    try {
      return call(...args);
    } catch (thrown) {
      const { payload } = thrown as { payload?: unknown };
      throw typeof payload === 'string' ? new Error(payload) : thrown;
    }
  };

const functions = Object.entries(host).map(([name, call]) => [name, withPlainErrors(call)]);
provide(Object.fromEntries(functions) as Native);
