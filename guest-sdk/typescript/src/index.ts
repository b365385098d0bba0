/// <reference types="node" />

export * as arg from './arg.ts';
export { caller } from './caller.ts';
export { read, write, type Command, type Options } from './command.ts';
export * as config from './config.ts';
export * as effects from './effects.ts';
export { CommandError } from './error.ts';
export * as log from './log.ts';
export { OK, Status, type Reply } from './reply.ts';
export { service, type Service } from './service.ts';
export * as store from './store.ts';
