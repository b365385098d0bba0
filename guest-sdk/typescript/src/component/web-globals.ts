// It is imported before the modules of a guest that uses `fetch` or streams.

import { webGlobals } from '../web/globals.ts';
import { defineGlobals } from './define.ts';

defineGlobals(webGlobals());
