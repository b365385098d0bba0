// `node:querystring`. The package has Node's own code.

import querystring from 'unenv/node/querystring';

// It decodes text that is not UTF-8 with the global `Buffer`.
import './buffer.ts';

export { decode, encode, escape, parse, stringify, unescape } from 'unenv/node/querystring';

export default querystring;
