// It is imported before the modules of a guest that uses timers or signals.

import * as timers from '../web/timer-globals.ts';
import { defineGlobals } from './define.ts';

defineGlobals(timers);
