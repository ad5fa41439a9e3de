// Fetches the blocks of a file from volunteers and from the site's owner, and checks each against its hash.

/** @typedef {{ hash: string, start: number, size: number }} Block */
/** @typedef {{ url: string, volunteers: string[], root: string, cid: string, file: string, size: number, type: string, etag: string, blocks: Block[] }} BlockList */
/** @typedef {{ origin: string, bytes: number, time: number, busy: number, isDropped: boolean }} Source */
/** @typedef {{ source: Source, block: Block, received: number, heard: number, stop: AbortController }} Transfer */

/** The times in milliseconds: between two measurements, until a speed counts, and until silence is a failure. */
const TICK = 200;
const MEASURED = 800;
const SILENCE = 30000;
/** How much faster than the owner the volunteers must be together to work alone. */
const LEAD = 1.5;
/** The next request begins when only these bytes of a block are missing, so that the line never idles. */
const TAIL = 200000;

/** No source can be reached. */
class Interrupted extends Error {}

/** @type {Map<string, Source>} The volunteers of this visit. */
const knownSources = new Map();

/**
 * Returns the blocks of a file from an offset. Returns null if no volunteer has it, and undefined if the site has none.
 * @param {string} url
 * @param {number} offset
 * @returns {Promise<BlockList | null | undefined>}
 */
// biome-ignore lint/correctness/noUnusedVariables: the other parts use it
async function fetchList(url, offset) {
  const { origin, pathname, search } = new URL(url);
  // No cache stores the response to a POST, also not that of a site's own worker.
  const options = { method: "POST", headers: { "pop-offset": `${offset}` }, signal: AbortSignal.timeout(5000) };
  const response = await fetch(`${origin}/.pop/blocks${pathname}${search}`, options);
  if (!response.ok) return undefined;
  /** @type {Omit<BlockList, "blocks"> & { start: number, blocks: [string, number][] }} */
  const list = await response.json();
  if (!list.volunteers.length) return null;
  let end = list.start;
  const blocks = list.blocks.map(([hash, size]) => {
    end += size;
    return { hash, start: end - size, size };
  });
  return { ...list, url, blocks };
}

/**
 * @param {Block} block
 * @param {BufferSource} bytes
 */
async function hasHash(block, bytes) {
  const digest = new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
  return Array.from(digest, (byte) => byte.toString(16).padStart(2, "0")).join("") === block.hash;
}

const isEnding = (/** @type {Transfer} */ { block, received }) => received > 0 && block.size - received < TAIL;

/**
 * Returns the checked bytes of a block, of which it reads at most the stated size.
 * @param {BlockList} list
 * @param {Transfer} transfer
 * @param {() => void} onTail
 */
async function readBlock(list, transfer, onTail) {
  const { source, block, stop } = transfer;
  const url = source.origin ? `${source.origin}/ipfs/f01551220${block.hash}?format=raw&root=${list.root}` : list.url;
  /** @type {RequestInit} */
  const options = source.origin
    ? { credentials: "omit", referrerPolicy: "no-referrer", redirect: "error" }
    : { headers: { range: `bytes=${block.start}-${block.start + block.size - 1}` } };
  const response = await fetch(url, { ...options, cache: "no-store", signal: stop.signal });
  if (response.status >= 500 || response.status === 429) throw new Interrupted();
  if (!response.ok || !response.body) throw new RangeError();
  const bytes = new Uint8Array(block.size);
  const reader = response.body.getReader();
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    // Throws a RangeError beyond the size.
    bytes.set(piece.value, transfer.received);
    const wasEnding = isEnding(transfer);
    transfer.received += piece.value.length;
    transfer.heard = performance.now();
    source.bytes += piece.value.length;
    if (isEnding(transfer) !== wasEnding) onTail();
  }
  if (!(await hasHash(block, bytes))) throw new RangeError();
  return bytes;
}

/**
 * Passes each block to `use` once, in any order. Fails with a RangeError if the owner has another file now.
 *
 * For a download, the owner sends the first block, which shows its speed, and helps while the volunteers are not clearly
 * faster. For a stream, it sends only blocks that are late.
 * @param {BlockList} list
 * @param {Block[]} blocks
 * @param {(block: Block, bytes: Uint8Array<ArrayBuffer>) => unknown} use
 * @param {AbortSignal} signal
 * @param {boolean} isStream
 */
// biome-ignore lint/correctness/noUnusedVariables: the other parts use it
async function fetchBlocks(list, blocks, use, signal, isStream) {
  /** @type {(origin: string, bytes: number) => Source} */
  const newSource = (origin, bytes) => ({ origin, bytes, time: 1, busy: 0, isDropped: false });
  // Until it is measured, the owner counts as 16 Mbit/s.
  const owner = newSource("", 2000);
  const volunteers = list.volunteers.map((origin) => knownSources.get(origin) ?? newSource(origin, 0));
  for (const source of volunteers) knownSources.set(source.origin, source);
  const waiting = [...blocks];
  const missing = new Set(blocks);
  /** @type {Set<Transfer>} */
  const running = new Set();
  /** @type {PromiseWithResolvers<void>} */
  const { promise, resolve, reject } = Promise.withResolvers();
  let isOver = false;
  let ticked = performance.now();

  const speed = (/** @type {Source} */ source) => source.bytes / source.time;
  const load = (/** @type {Source} */ source) => {
    const own = [...running].filter((other) => other.source === source);
    return Math.max(own.length - 4, own.filter((other) => !isEnding(other)).length);
  };
  const twins = (/** @type {Transfer} */ own) => [...running].filter((other) => other !== own && other.block === own.block);

  /** Returns a block that a source would deliver clearly sooner than its only volunteer. */
  const findLate = (/** @type {Source} */ helper) =>
    [...running].find((transfer) => {
      const { source, block, received, heard } = transfer;
      if (source === owner || source === helper || source.busy < MEASURED || !missing.has(block)) return false;
      const remaining = received < block.size && performance.now() - heard > 1500 ? 1e9 : ((block.size - received) * load(source)) / speed(source);
      const needed = (block.size * (load(helper) + 1)) / speed(helper) + (isStream ? 1500 : 700);
      return remaining > needed && !twins(transfer).some((twin) => twin.source === helper || twin.source === owner);
    })?.block;

  /** @type {(source: Source, block: Block) => Promise<void>} */
  const start = async (source, block) => {
    const transfer = { source, block, received: 0, heard: performance.now(), stop: new AbortController() };
    running.add(transfer);
    const bytes = await readBlock(list, transfer, schedule).catch((error) => {
      if (source === owner && error instanceof RangeError) throw error;
      source.isDropped ||= !isOver && (source !== owner || missing.has(block));
      if (missing.has(block) && !twins(transfer).length) waiting.unshift(block);
    });
    transfer.stop.abort();
    if (bytes && !isOver && missing.delete(block)) {
      for (const twin of twins(transfer)) twin.stop.abort();
      await use(block, bytes);
    }
    running.delete(transfer);
    schedule();
  };

  const schedule = () => {
    if (isOver) return;
    const live = volunteers.filter((source) => !source.isDropped);
    if (!running.size && !missing.size) return resolve();
    if (!running.size && !live.length && owner.isDropped) return reject(new Interrupted());
    const isMeasured = live.every((source) => source.busy >= MEASURED);
    const lead = live.reduce((sum, source) => sum + speed(source), 0) / speed(owner);
    const ownerSlots = !live.length ? 4 : isStream || !isMeasured || lead >= LEAD ? 0 : lead > 0.25 ? 1 : 4;
    for (let slot = 1; slot <= 4; slot++) {
      for (const source of slot <= 2 ? live : []) {
        const block = load(source) < slot && (waiting.shift() ?? findLate(source));
        if (block) start(source, block).catch(reject);
      }
      if (owner.isDropped || load(owner) >= slot) continue;
      const block = (slot <= ownerSlots && waiting.shift()) || ((isStream || !waiting.length) && findLate(owner));
      if (block) start(owner, block).catch(reject);
    }
  };

  const timer = setInterval(() => {
    const now = performance.now();
    const arriving = [...running].filter(({ block, received }) => received < block.size);
    for (const source of new Set(arriving.map((transfer) => transfer.source))) {
      source.bytes *= 0.9;
      source.time = (source.time + now - ticked) * 0.9;
      source.busy += Math.min(now - ticked, TICK);
    }
    ticked = now;
    for (const transfer of running) if (now - transfer.heard > SILENCE) transfer.stop.abort();
    schedule();
  }, TICK);
  signal.addEventListener("abort", () => reject(signal.reason));
  try {
    signal.throwIfAborted();
    const first = !isStream && waiting.shift();
    if (first) start(owner, first).catch(reject);
    schedule();
    await promise;
  } finally {
    isOver = true;
    clearInterval(timer);
    for (const transfer of running) transfer.stop.abort();
  }
}
