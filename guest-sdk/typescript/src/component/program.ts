import type { Service } from '../service.ts';
import type { SourceLines } from './failure.ts';

/** A guest, and what the build adds to it. */
export interface Program {
  guest: Service;
  version: string;
  sources: SourceLines;
  /** The files of `vnode-sdk build --static`, in Base64. Few instances need them. */
  files: () => Record<string, string>;
}
