(({ sample, probe, cdns }) => {
  if (Math.random() * 100 >= sample) return;
  const beacon = new URL('beacon', document.currentScript.src);
  const values = {};
  const page = performance.getEntriesByType('navigation')[0];
  const since = (time) => Math.max(0, time - (page?.activationStart || 0));
  const observers = [];
  const observe = (type, note, options) => {
    if (!PerformanceObserver.supportedEntryTypes.includes(type)) return false;
    const observer = new PerformanceObserver((list) => list.getEntries().forEach(note));
    observer.observe({ type, buffered: true, ...options });
    return observers.push(() => observer.takeRecords().forEach(note));
  };
  if (page?.responseStart > 0) values.ttfb = since(page.responseStart);
  // A page that loads in the background paints when it is shown.
  if (!document.hidden) {
    observe('paint', (entry) => entry.name === 'first-contentful-paint' && (values.fcp = since(entry.startTime)));
    observe('largest-contentful-paint', (entry) => (values.lcp = since(entry.startTime)));
  }
  // The worst burst of shifts: at most five seconds long, without a pause of one.
  let burst = { sum: 0, first: -Infinity, last: -Infinity };
  const shift = ({ hadRecentInput, startTime, value }) => {
    if (hadRecentInput) return;
    if (startTime - burst.last > 1000 || startTime - burst.first > 5000) burst = { sum: 0, first: startTime };
    burst.last = startTime;
    values.cls = Math.max(values.cls, (burst.sum += value) * 1000);
  };
  if (observe('layout-shift', shift)) values.cls = 0;
  // The slowest interaction, less one for every fifty.
  const interactions = new Map();
  const interact = ({ interactionId: id, duration }) =>
    id && interactions.set(id, Math.max(duration, interactions.get(id) || 0));
  observe('first-input', interact);
  observe('event', interact, { durationThreshold: 40 });

  const time = async ([name, url]) => {
    const get = () => fetch(url, { mode: 'no-cors', cache: 'no-store', credentials: 'omit' });
    // The first request opens the connection, which the CDN of this page has already.
    await get();
    const start = performance.now();
    await get();
    values['cdn.' + name] = performance.now() - start;
  };
  const timeAll = () => Object.entries(cdns).forEach((cdn) => time(cdn).catch(() => {}));
  if (Math.random() * 100 < probe) document.readyState === 'complete' ? timeAll() : addEventListener('load', timeAll);

  let isSent = false;
  const send = () => {
    if (isSent) return;
    isSent = true;
    observers.forEach((flush) => flush());
    const slowest = [...interactions.values()].sort((a, b) => b - a);
    const skipped = Math.floor((performance.interactionCount || slowest.length) / 50);
    if (slowest.length) values.inp = slowest[Math.min(skipped, slowest.length - 1)];
    for (const name in values) beacon.searchParams.set(name, Math.round(values[name]));
    fetch(beacon, { method: 'POST', mode: 'no-cors', credentials: 'omit', keepalive: true }).catch(() => {});
  };
  addEventListener('visibilitychange', () => document.hidden && send(), true);
  addEventListener('pagehide', send);
})
