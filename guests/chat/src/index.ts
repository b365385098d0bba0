import { app } from 'vnode-sdk';

import { answer, Assistant, generate } from './assistant.ts';
import { download, receive } from './attachments.ts';
import { commands, historyLength } from './messages.ts';
import { enter, Room } from './rooms.ts';

export default app({
  name: 'chat',
  init: historyLength,
  commands,
  entities: [Room, Assistant],
  procedures: [enter, generate],
  workflows: [answer],
  routes: [receive, download],
});
