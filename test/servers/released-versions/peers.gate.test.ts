/** The peer channel of the previous release beside today's, in both directions. Spec: PEER-4 */
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { PassThrough } from "node:stream";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { PeerChannel } from "../../../agent/member/peer/channel.ts";
import { KEY, listenOn, REQUEST, ROUTE } from "../../unit/agent/peer/asking.ts";
import { commitOf, PREVIOUS } from "../../fixtures/released/read.ts";
import { checkOutAgent } from "./code.ts";

const WITHIN_MS = 20_000;
const PIECE = Buffer.from("the end of the log");
const WANTED = { epoch: 2, until: { timeline: 1, lsn: "0/3000700" }, from: "0/3000000", bytes: 0x700 };

describe.each(PREVIOUS)("version %s", (version) => {
  let directory: string;
  const channels = new Map<string, PeerChannel>();
  const nudged = new Set<string>();
  let coordinator: Awaited<ReturnType<typeof listenOn>>;

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), "interrex-released-peers-"));
    const root = dirname(dirname(checkOutAgent(commitOf(version), join(directory, "code"))));
    // Its tsconfig files name this one.
    writeFileSync(join(root, "tsconfig.base.json"), "{}");
    const released = (await import(join(root, "agent/member/peer/channel.ts"))) as { PeerChannel: typeof PeerChannel };
    coordinator = await listenOn(createServer((socket) => socket.pipe(socket)));
    const handlers = { onPromise: async () => null, route: () => ROUTE, giveTail: async () => PIECE };
    for (const [self, channel] of Object.entries({ released: released.PeerChannel, today: PeerChannel })) {
      const address = { host: "127.0.0.1", port: coordinator.port };
      const place = { self, host: "127.0.0.1", port: 0, coordinator: () => address };
      const options = { ...place, handlers, onNudge: () => void nudged.add(self), onFailure() {} };
      channels.set(self, await channel.open(options));
    }
    const peers = [...channels].map(([host, { endpoint }]) => ({ host, endpoint }));
    for (const [self, channel] of channels)
      channel.learn({ peers: peers.filter(({ host }) => host !== self), peerKey: KEY });
  });

  afterAll(async () => {
    await Promise.all([...channels.values()].map((channel) => channel.close()));
    coordinator.close();
    rmSync(directory, { recursive: true, force: true });
  });

  test.each([
    ["today", "released"],
    ["released", "today"],
  ])(
    "every kind of request between agents works from an agent of version '%s' to one of version '%s'",
    async (from, to) => {
      const [asker, { endpoint }] = [channels.get(from)!, channels.get(to)!];
      expect(await asker.fetchTail({ host: to, endpoint }, WANTED, WITHIN_MS)).toEqual(PIECE);
      expect(await new Promise((resolve) => asker.askPromises([to], { ...REQUEST, holder: from }, resolve))).toBe(to);
      await expect.poll(() => asker.askRoute(to), { timeout: WITHIN_MS }).toEqual(ROUTE);
      const tunnel = await asker.detours()[0]!(AbortSignal.timeout(WITHIN_MS));
      tunnel.write("a poll");
      expect(String(await once(tunnel, "data"))).toBe("a poll");
      tunnel.destroy();
      await expect.poll(() => (asker.nudge([to]), nudged.has(to)), { timeout: WITHIN_MS }).toBe(true);
    },
  );

  test("the current agent's request for a clone reaches that release's agent", async () => {
    const signal = AbortSignal.timeout(WITHIN_MS);
    const request = { password: "secret", into: new PassThrough(), signal, onWait() {}, onBytes() {} };
    await expect(channels.get("today")!.fetchCopy("released", request)).rejects.toThrow("it has no MariaDB server");
  });
});
