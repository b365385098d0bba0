// Sends mail through an HTTP API. Its settings are in vnode.toml.

import { CommandError, config, effects, log } from 'vnode-sdk';

function setting(name: string): string {
  const value = config.get(name);
  if (!value) throw new CommandError('this site is not set up to send mail', 'NOMAIL');
  return value;
}

export class Mailer {
  /** Where links point. It is a setting, because a client can forge a request's headers. */
  readonly appUrl = setting('APP_URL');
  private readonly apiUrl = setting('MAIL_URL');

  /** The host sends the mail once the running command has committed, and retries failures. */
  send(to: string, subject: string, text: string): void {
    if (this.apiUrl === 'log') return log.info(`mail to ${to}: ${text}`);
    effects.callHttp({
      method: 'POST',
      url: this.apiUrl,
      headers: {
        authorization: { secret: 'MAIL_KEY', prefix: 'Bearer ' },
        'content-type': 'application/json',
      },
      body: JSON.stringify({ from: config.get('MAIL_FROM'), to, subject, text }),
    });
  }
}
