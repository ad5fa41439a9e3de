// As a service worker: answers the requests of video and audio elements, a few blocks at a time, and no others.
// Chromium stops a video whose responses come both from the network and from a script. So the worker claims no open page, and
// copies each response.

/** The bytes that the owner streams at the start and after a jump, and the number of blocks in one answer. */
const HEAD = 2 << 20;
const ANSWER_BLOCKS = 4;

/** @type {Map<string, { list: BlockList | null | undefined, until: number, next: number }>} */
const streams = new Map();

/** @typedef {{ etag: string | null, file?: string }} Begun The version of a file that a player has begun, and its lasting URL. */

/**
 * Returns the version with which a player has begun, or takes `current` for it. It is stored, because the worker stops during a pause.
 * @param {FetchEvent} event
 * @param {number} first
 * @param {Begun} current
 * @returns {Promise<Begun>}
 */
async function findBegun(event, first, current) {
  const key = `/.pop/players/${event.clientId}?${encodeURIComponent(event.request.url)}`;
  const store = async () => {
    const players = await caches.open("pop-volunteers");
    await players.put(key, Response.json(current));
    for (const old of (await players.keys()).slice(0, -200)) await players.delete(old);
  };
  const stored = first > 0 && (await caches.match(key, { cacheName: "pop-volunteers" }).catch(() => undefined));
  /** @type {Begun} */
  const begun = stored ? await stored.json() : current;
  // A player can begin before a volunteer has the file.
  if (current.etag && (!stored || (begun.etag === current.etag && current.file && !begun.file))) event.waitUntil(store());
  return begun;
}

/**
 * Answers from the owner alone, with the version that the player has begun.
 * @param {FetchEvent} event
 * @param {number} first
 */
async function answerFromOwner(event, first) {
  const copy = (/** @type {Response} */ response) => (response.type === "basic" ? new Response(response.body, response) : response);
  const plain = await fetch(event.request);
  const etag = plain.ok ? plain.headers.get("etag") : null;
  const begun = await findBegun(event, first, { etag });
  if (begun.etag === etag) return copy(plain);
  if (!begun.file) return etag ? Response.error() : copy(plain);
  void plain.body?.cancel();
  const earlier = await fetch(begun.file, { headers: { range: event.request.headers.get("range") ?? "" } });
  return earlier.ok ? copy(earlier) : Response.error();
}

/**
 * Answers a request for the bytes from `first` to `last` with their beginning. The player then asks for the rest.
 * @param {ServiceWorkerGlobalScope} worker
 * @param {FetchEvent} event
 * @param {number} first
 * @param {number} last
 */
async function answer(worker, event, first, last) {
  const { url } = event.request;
  const stop = new AbortController();
  const key = `${event.clientId} ${url}`;
  const known = streams.get(key) ?? { list: null, until: 0, next: -1 };
  const isJump = known.next !== first;
  const range = `bytes=${first}-${Math.min(last, first + HEAD - 1)}`;
  const options = { headers: { range }, signal: stop.signal };
  const asked = isJump ? fetch(url, { ...options, cache: "no-store" }).catch(() => null) : null;
  const covers = (/** @type {number} */ offset) => known.list?.blocks.some((block) => block.start <= offset && offset < block.start + block.size);
  if (known.until < Date.now() || !covers(first) || !covers(Math.min(first + 2 * HEAD, (known.list?.size ?? 0) - 1))) {
    Object.assign(known, { list: await fetchList(url, first).catch(() => null), until: Date.now() + 60000 });
    if (known.list === undefined) await worker.registration.unregister();
  }
  for (const old of [...streams.keys()].slice(0, -100)) streams.delete(old);
  streams.set(key, known);
  const { list } = known;
  const head = list && (await asked);
  const isListed = list && (!isJump || (head?.status === 206 && head.headers.get("etag") === list.etag));
  if (!isListed || (await findBegun(event, first, { etag: list.etag, file: list.file })).etag !== list.etag) {
    stop.abort();
    return answerFromOwner(event, first);
  }
  let sent = isJump ? Math.min(last + 1, first + HEAD, list.size) : first;
  const rest = sent > last ? [] : list.blocks.filter((block) => block.start + block.size > sent && block.start <= last);
  const blocks = rest.slice(0, isJump ? ANSWER_BLOCKS / 2 : ANSWER_BLOCKS);
  const end = Math.min(last + 1, Math.max(sent, ...blocks.map((block) => block.start + block.size)));
  known.next = end;
  const arrivals = blocks.map(() => /** @type {PromiseWithResolvers<Uint8Array>} */ (Promise.withResolvers()));
  const fetched = fetchBlocks({ ...list, url: list.file }, blocks, (block, bytes) => arrivals[blocks.indexOf(block)].resolve(bytes), stop.signal, true);
  const failed = fetched.then(() => /** @type {Promise<never>} */ (new Promise(() => {})));
  failed.catch(() => {});
  /** @param {ReadableStreamDefaultController} output */
  const send = async (output) => {
    const reader = head?.body?.getReader();
    for (let piece = await reader?.read(); piece && !piece.done; piece = await reader?.read()) output.enqueue(piece.value);
    for (const [index, block] of blocks.entries()) {
      const bytes = await Promise.race([arrivals[index].promise, failed]);
      output.enqueue(bytes.slice(sent - block.start, end - block.start));
      sent = block.start + block.size;
    }
    output.close();
  };
  const body = new ReadableStream({
    start(output) {
      const fail = (/** @type {unknown} */ error) => {
        known.next = -1;
        stop.abort();
        output.error(error);
      };
      event.waitUntil(send(output).catch(fail));
    },
    cancel: () => stop.abort(),
  });
  const headers = {
    "accept-ranges": "bytes",
    "content-length": `${end - first}`,
    "content-range": `bytes ${first}-${end - 1}/${list.size}`,
    "content-type": list.type,
    etag: list.etag,
  };
  return new Response(body, { status: 206, headers });
}

if ("ServiceWorkerGlobalScope" in self) {
  const worker = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));
  worker.addEventListener("install", () => worker.skipWaiting());
  worker.addEventListener("message", () => {});
  worker.addEventListener("fetch", (event) => {
    const { destination, headers, url } = event.request;
    const range = /^bytes=(\d+)-(\d*)$/.exec(headers.get("range") ?? "");
    if (range && (destination === "video" || destination === "audio") && url.startsWith(`${location.origin}/`)) {
      event.respondWith(answer(worker, event, Number(range[1]), range[2] ? Number(range[2]) : Infinity));
    }
  });
}
