// Node's own modules under Node, and the SDK's in a guest.

import assert from 'node:assert';
import hooks from 'node:async_hooks';
import buffer from 'node:buffer';
import events from 'node:events';
import path from 'node:path';
import process from 'node:process';
import querystring from 'node:querystring';
import stream from 'node:stream';
import consumers from 'node:stream/consumers';
import decoder from 'node:string_decoder';
import timers from 'node:timers';
import url from 'node:url';
import util from 'node:util';
import zlib from 'node:zlib';

export const NODE = {
  ...{ assert, buffer, consumers, decoder, events, hooks, path, process, querystring, stream },
  ...{ timers, url, util, zlib },
};
