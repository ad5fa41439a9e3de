// The application at home in `cargo drivers cdn`: a login, private photos, a WebSocket and uploads. Argument: its port.

import { createHash, randomBytes, randomUUID } from "node:crypto";
import { createReadStream, statSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { WebSocketServer } from "ws";

const PUBLIC = "public, max-age=3600";
const LOGIN = `<!doctype html><form method="post" action="/login"><input name="user"><button>Log in</button></form>`;

/** The users by their cookies. @type {Map<string | undefined, string | null>} */
const sessions = new Map();
/** The number of requests for public files. */
let count = 0;

/** @type {(...args: Parameters<import("node:http").RequestListener>) => Promise<unknown>} */
async function respond(request, response) {
  const { pathname, search } = new URL(request.url ?? "/", "http://origin");
  const user = sessions.get(request.headers.cookie);
  if (pathname === "/user") return response.end(request.headers["remote-user"] ?? request.headers["x-auth-request-email"] ?? "nobody");
  if (pathname === "/slow") return setTimeout(() => response.end(), 9500);
  if (pathname === "/count") return response.end(String(count));
  if (pathname.startsWith("/public/")) {
    const headers = { "cache-control": PUBLIC, "content-length": 65536, "x-version": ++count };
    return response.writeHead(200, headers).end(randomBytes(65536));
  }
  if (pathname === "/download") {
    response.writeHead(200, { "cache-control": search ? PUBLIC : "private", "content-length": statSync("download.bin").size });
    return pipeline(createReadStream("download.bin", { highWaterMark: 1 << 20 }), response);
  }
  if (pathname === "/login") {
    const cookie = `session=${randomUUID()}`;
    sessions.set(cookie, new URLSearchParams(await text(request)).get("user"));
    return response.writeHead(303, { location: "/", "set-cookie": `${cookie}; Secure; HttpOnly` }).end();
  }
  if (pathname === "/") {
    const page = `<!doctype html><h1>${user} at ${request.headers["x-forwarded-for"]}</h1><input type="file">`;
    return response.writeHead(200, { "content-type": "text/html" }).end(user ? page : LOGIN);
  }
  if (!user) return response.writeHead(401).end();
  // Like real applications, it does not mark the photo as private.
  if (pathname === "/photo") return response.writeHead(200, { "cache-control": "max-age=3600" }).end(`photo of ${user}`);
  const hash = createHash("sha256");
  for await (const chunk of request) hash.update(chunk);
  return response.end(hash.digest("hex"));
}

const server = createServer({ requestTimeout: 0 }, (request, response) => respond(request, response).catch(console.error));
new WebSocketServer({ server }).on("connection", (socket, request) => {
  socket.on("message", (bytes) => socket.send(`${sessions.get(request.headers.cookie)}: ${bytes}`));
});
server.listen(Number(process.argv[2]), "0.0.0.0");
