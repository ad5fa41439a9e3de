// Sends parallel uploads on one HTTP/2 connection, and prints how many the origin confirms with the right hash in time.
//
//   node uploads.mjs ADDRESS HOST UPLOADS BYTES SECONDS

import { createHash, randomBytes } from "node:crypto";
import http2 from "node:http2";

const [address, host] = process.argv.slice(2);
const [uploads, size, seconds] = process.argv.slice(4).map(Number);
// Node counts unsent bodies as memory of the session, and rejects responses above this number of megabytes.
const session = http2.connect(`http://${address}`, { maxSessionMemory: 4096 });
session.on("error", (error) => console.error(error.message));
const content = randomBytes(size + uploads);
let intact = 0;

async function upload(_, number) {
  const body = content.subarray(number, number + size);
  const headers = { ":method": "POST", ":path": "/upload", ":authority": host, "content-length": size };
  const stream = session.request(headers).end(body);
  let confirmed = "";
  for await (const part of stream) confirmed += part;
  if (confirmed === createHash("sha256").update(body).digest("hex")) intact += 1;
}

const timeout = new Promise((resolve) => setTimeout(resolve, seconds * 1000));
await Promise.race([Promise.allSettled(Array.from({ length: uploads }, upload)), timeout]);
console.log(intact);
process.exit();
