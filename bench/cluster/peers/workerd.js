// A counter with a state of about 100 bytes, as a Durable Object.
export class Counter {
  constructor(state) {
    this.storage = state.storage;
  }

  async fetch() {
    const total = ((await this.storage.get('state'))?.total ?? 0) + 1;
    this.storage.put('state', { total, filler: 'x'.repeat(76) });
    return new Response(`${total}`);
  }
}

export default {
  fetch: (request, { counters }) => counters.get(counters.idFromName(new URL(request.url).pathname)).fetch(request),
};
