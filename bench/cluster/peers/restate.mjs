// A counter with a state of about 100 bytes, as a virtual object of Restate.
import http2 from 'node:http2';
import * as restate from '@restatedev/restate-sdk';

const add = async (context) => {
  const total = ((await context.get('state'))?.total ?? 0) + 1;
  context.set('state', { total, filler: 'x'.repeat(76) });
  return total;
};
const services = [restate.object({ name: 'counter', handlers: { add } })];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), '127.0.0.1');
