// It is imported before the modules of a guest that has `process.env`.

import config from 'wasi:config/store@0.2.0-rc.1';

import { environment } from '../environment.ts';
import { checked } from './checked.ts';

environment.names = () => checked(() => config.getAll()).map(([name]) => name);
