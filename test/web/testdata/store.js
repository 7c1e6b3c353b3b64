// Runs the live stores of two tabs through random histories, and returns those that end with old data. Events are lost, repeated and
// reordered; answers are late, fail or come from a node that lags; tabs are hidden; the cluster is restored.
async (load) => {
  const { Store } = await load("store");
  const types = ["host", "change", "setting"];

  async function run(seed) {
    const random = (n) => (seed = (seed * 48271) % 2147483647) % n;
    const pick = (list) => list[random(list.length)];
    const log = [{ position: { epoch: 1, index: 1 }, host: 0, change: 0, setting: 0 }];
    const queue = [];
    const later = () => new Promise((resolve) => queue.push(resolve));
    let faults = true;

    async function read(path, { etag }) {
      await later();
      const stale = faults && random(6) === 0;
      const state = stale ? pick(log) : log.at(-1);
      await later();
      if (faults && random(6) === 0) throw { temporary: true };
      const answer = { position: state.position, stale, etag: `"${state[path]}"` };
      return answer.etag === etag ? { ...answer, status: 304 } : { ...answer, status: 200, data: state[path] };
    }
    const tabs = [0, 1].map(() => ({ store: new Store(read, later), shown: {}, watches: {} }));
    function watch(tab, type) {
      tab.watches[type]?.stop();
      delete tab.shown[type];
      tab.watches[type] = tab.store.watch(type, { on: [type] }, (state) => (tab.shown[type] = state));
    }
    const reconnect = (tab) => queue.push(() => tab.store.outdate({ position: log.at(-1).position }));
    function commit() {
      const type = pick(types);
      const { epoch, index } = log.at(-1).position;
      const position = { epoch, index: index + 1 };
      log.push({ ...log.at(-1), position, [type]: random(4) });
      for (const tab of tabs) {
        const copies = pick([0, 1, 1, 1, 1, 2]);
        if (copies === 0) reconnect(tab); // a stream loses events only when it breaks
        for (let i = 0; i < copies; i++) queue.push(() => tab.store.outdate({ position, types: [type] }));
      }
    }
    function restore() {
      log.push({ ...pick(log), position: { epoch: log.at(-1).position.epoch + 1, index: 1 } });
      tabs.forEach(reconnect);
    }
    async function deliver() {
      queue.splice(random(queue.length || 1), 1)[0]?.();
      for (let i = 0; i < 8; i++) await null; // until the promises that follow from it have settled
    }

    for (const tab of tabs) for (const type of types) watch(tab, type);
    const hide = () => pick(tabs).store.pause(random(3) === 0);
    const rare = [commit, commit, commit, commit, restore, hide, () => watch(pick(tabs), pick(types))];
    for (let step = 0; step < 200; step++) await (random(7) === 0 ? pick(rare) : deliver)();
    faults = false;
    for (const tab of tabs) tab.store.pause(false);
    for (let step = 0; step < 2000 && queue.length > 0; step++) await deliver();
    const current = ({ shown }) => types.every((type) => shown[type]?.data === log.at(-1)[type] && !shown[type].error);
    return queue.length === 0 && tabs.every(current);
  }

  const failed = [];
  for (let seed = 1; seed <= 300; seed++) if (!(await run(seed))) failed.push(seed);
  return failed.length > 0 ? `a tab has old data or never stops reading with the seeds ${failed}` : "";
};
