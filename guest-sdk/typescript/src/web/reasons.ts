// The host does not pass on a response's reason phrase, which HTTP clients put into their errors.

/** The phrases of consecutive statuses, by the first. */
const RUNS = {
  200: ['OK', 'Created', 'Accepted', 'Non-Authoritative Information', 'No Content'],
  205: ['Reset Content', 'Partial Content', 'Multi-Status'],
  300: ['Multiple Choices', 'Moved Permanently', 'Found', 'See Other', 'Not Modified'],
  307: ['Temporary Redirect', 'Permanent Redirect'],
  400: ['Bad Request', 'Unauthorized', 'Payment Required', 'Forbidden', 'Not Found'],
  405: ['Method Not Allowed', 'Not Acceptable', 'Proxy Authentication Required', 'Request Timeout'],
  409: ['Conflict', 'Gone', 'Length Required', 'Precondition Failed', 'Payload Too Large'],
  414: ['URI Too Long', 'Unsupported Media Type', 'Range Not Satisfiable', 'Expectation Failed'],
  422: ['Unprocessable Entity', 'Locked', 'Failed Dependency', 'Too Early', 'Upgrade Required'],
  428: ['Precondition Required', 'Too Many Requests'],
  500: ['Internal Server Error', 'Not Implemented', 'Bad Gateway', 'Service Unavailable'],
  504: ['Gateway Timeout'],
};

export const REASONS = new Map(
  Object.entries(RUNS).flatMap(([first, run]) => run.map((one, i) => [+first + i, one] as const)),
);
