(async ({ sample, probe, cdns }) => {
  if (Math.random() * 100 >= sample) return;
  const beacon = new URL('beacon', document.currentScript.src);
  // A prerendered page counts from the moment when the visitor opens it.
  if (document.prerendering) await new Promise((go) => document.addEventListener('prerenderingchange', go));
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

  const probes = [];
  const time = async ([name, url]) => {
    const probe = { name: 'cdn.' + name, origin: new URL(url).origin };
    probes.push(probe);
    const get = () => {
      probe.start = performance.now();
      return fetch(url, { mode: 'no-cors', cache: 'no-store', credentials: 'omit' });
    };
    try {
      // The first request opens the connection, which the CDN of this page has already.
      await get();
      await get();
      values[probe.name] = performance.now() - probe.start;
    } catch {
      probe.failed = performance.now();
    }
  };
  const forbidden = [];
  addEventListener('securitypolicyviolation', (event) => forbidden.push(event.blockedURI + '/'), true);
  // A CDN is not to blame if the visitor reaches none, or if the page's own policies forbid the request.
  const noteFailures = () => {
    if (!probes.some(({ name }) => name in values)) return;
    const now = performance.now();
    for (const { name, origin, start, failed } of probes) {
      const isMixed = location.protocol === 'https:' && origin.startsWith('http:');
      if (name in values || isMixed || forbidden.some((url) => url.startsWith(origin + '/'))) continue;
      // Some browsers abort requests just before they leave the page.
      if (now - failed > 1000 && !self.crossOriginIsolated) values[name] = 60000;
      else if ((failed ?? now) - start > 5000) values[name] = (failed ?? now) - start;
    }
  };
  const timeAll = () => Object.entries(cdns).forEach((cdn) => time(cdn).catch(() => {}));
  if (Math.random() * 100 < probe) document.readyState === 'complete' ? timeAll() : addEventListener('load', timeAll);

  let isSent = false;
  const send = () => {
    if (isSent) return;
    isSent = true;
    observers.forEach((flush) => flush());
    noteFailures();
    const slowest = [...interactions.values()].sort((a, b) => b - a);
    const skipped = Math.floor((performance.interactionCount || slowest.length) / 50);
    if (slowest.length) values.inp = slowest[Math.min(skipped, slowest.length - 1)];
    for (const name in values) beacon.searchParams.set(name, Math.round(values[name]));
    // With the page's own referrer policy, `Origin` could be `null`.
    const options = { method: 'POST', mode: 'no-cors', credentials: 'omit', keepalive: true, referrerPolicy: 'origin' };
    fetch(beacon, options).catch(() => {});
  };
  addEventListener('visibilitychange', () => document.hidden && send(), true);
  addEventListener('pagehide', send);
})
