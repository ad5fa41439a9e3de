// One measurement of `cargo drivers volunteers` in a new browser. Prints seconds as JSON.
// Arguments: the browser, the URL of a site, and a file of the folder `site`.

import assert from "node:assert";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createSecureServer } from "node:http2";
import { hashOf, jump, play, visit, waitFor } from "./visitor.mjs";

/** The port of the volunteer that lies, and the milliseconds that two blocks take on its line. */
const LIAR_PORT = 8444;
const LIAR_TIME = 840;

const [browser, url, file] = process.argv.slice(2);
const liar = createSecureServer({ cert: readFileSync("pebble.pem"), key: readFileSync("pebble.key") }, async (_, response) => {
  response.setHeader("access-control-allow-origin", "*");
  for (let sent = 0; sent < 8; sent++) {
    await new Promise((resolve) => setTimeout(resolve, LIAR_TIME / 8));
    response.write(Buffer.alloc(1 << 17), () => {});
  }
  response.end();
});
await once(liar.listen(LIAR_PORT), "listening");
const visitor = await visit(browser, url);

if (file.endsWith(".webm")) {
  await (url.includes(":8443") ? visitor.run(play(`${file}?first`)) : visitor.registerWorker());
  await visitor.reload();
  const start = await visitor.run(play(file));
  await waitFor("three seconds of the video", async () => (await visitor.run("video.currentTime")) > 3);
  const jumped = await visitor.run(jump(100));
  await visitor.run("video.playbackRate = 2");
  await waitFor("end of the video", async () => Boolean(await visitor.run("if (video.error) throw video.error.message; video.ended")));
  console.log(JSON.stringify({ start, jump: jumped }));
} else {
  // The first download of a Chromium takes seconds to finish, which only a plain link hides in its transfer.
  await visitor.click("data:application/octet-stream,first", "first.bin");
  await waitFor("first download", () => visitor.saved("first.bin"));
  const begun = performance.now();
  await visitor.click(file, file);
  const saved = await waitFor(file, () => visitor.saved(file));
  console.log(JSON.stringify({ seconds: (performance.now() - begun) / 1000 }));
  assert.equal(hashOf(saved), hashOf(`site/${file}`));
}
await visitor.close();
process.exit();
