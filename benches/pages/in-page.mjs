// Functions that run in the page. Playwright sends the source of one, so it can use nothing else of this file.

/// <reference lib="dom" />

/** @typedef {ReturnType<typeof readTimings>[number]} Timing */

/** Returns a timing for the document and each finished request. Times count from the start of the navigation. */
export function readTimings() {
  const entries = performance.getEntries().filter((entry) => entry instanceof PerformanceResourceTiming);
  return entries.map((entry) => ({
    path: new URL(entry.name).pathname,
    protocol: entry.nextHopProtocol,
    startMs: entry.startTime,
    firstByteMs: entry.responseStart,
    endMs: entry.responseEnd,
    transferBytes: entry.transferSize,
    decodedBytes: entry.decodedBodySize,
  }));
}

/** @param {string[]} paths */
export function haveFinished(paths) {
  return paths.every((path) => performance.getEntriesByName(globalThis.origin + path).length > 0);
}

/** Waits for the first contentful paint, and for the element `largest` to make the largest one. */
export async function readPaints() {
  /** @type {(type: string, matches: (entry: PerformanceEntry) => boolean) => Promise<number>} */
  const timeOf = (type, matches) =>
    new Promise((resolve) => {
      const observer = new PerformanceObserver((list) => {
        const entry = list.getEntries().find(matches);
        if (entry) resolve(entry.startTime);
      });
      observer.observe({ type, buffered: true });
    });

  return {
    firstPaintMs: await timeOf('paint', (entry) => entry.name === 'first-contentful-paint'),
    largestPaintMs: await timeOf('largest-contentful-paint', (entry) => 'id' in entry && entry.id === 'largest'),
  };
}

/** Requests an urgent file during a download, and returns how long it takes and how much of the download arrives meanwhile. */
export async function overtakeDownload() {
  // This takes two seconds at 5 Mbit/s, in which the server's queues fill.
  const HEAD_START_BYTES = 1_250_000;

  const download = await fetch('/download.bin', { priority: 'low' });
  if (!download.ok || !download.body) throw new Error(`the download has the status ${download.status}`);
  const reader = download.body.getReader();

  /** @param {(bytes: number) => boolean} isEnough */
  async function readUntil(isEnough) {
    let bytes = 0;
    while (true) {
      const { value } = await reader.read();
      if (!value || isEnough(bytes)) return bytes;
      bytes += value.length;
    }
  }
  await readUntil((bytes) => bytes >= HEAD_START_BYTES);

  let hasArrived = false;
  const counting = readUntil(() => hasArrived);
  const askedMs = performance.now();
  const urgent = await fetch('/urgent.bin', { priority: 'high' });
  await urgent.arrayBuffer();
  const urgentMs = performance.now() - askedMs;
  hasArrived = true;

  const aheadBytes = await counting;
  await reader.cancel();
  return { aheadBytes, urgentMs };
}
