/** What the event log records, what viewers may see, and what malformed input changes. */
import { describe, expect, inject, vi } from "vitest";
import type { Events, TokenCreated, WebhookCreated } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import {
  ADMIN,
  ask,
  createService,
  eventsOf,
  foundedService,
  isWhole,
  operations,
  refusedWith,
  roundsUntil,
} from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";

async function tokenOf(kind: string): Promise<TokenCreated> {
  return (await ask(`${ALPHA}/tokens`, { body: { kind, label: "ann" } })).json<TokenCreated>();
}

// Spec: TOKEN-2
describe("the audit trail", () => {
  it("logs a refused command with its sender, its force flag and the reason", async () => {
    await foundedService();
    const { id, token } = await tokenOf("operator");
    const response = await ask(`${ALPHA}/commands`, { token, body: { command: "failover", force: true } });
    await refusedWith(response, "primary-is-live");
    const data = { command: "failover", member: null, by: `operator:${id}:ann`, force: true, code: "primary-is-live" };
    expect(await eventsOf("operator-command", "operator-refused")).toEqual([{ kind: "operator-refused", data }]);
    const { events } = await (await ask(`${ALPHA}/events?limit=1000`)).json<Events>();
    expect(events.at(-1)?.text).toBe("ann was refused the command `failover --force`: primary is live.");
  });

  it("names who requested an operation, even after it has ended and others have given commands", async () => {
    const service = await foundedService();
    const { id, token } = await tokenOf("operator");
    await ask(`${ALPHA}/commands`, { token, body: { command: "switch" } });
    await ask(`${ALPHA}/policy`, { method: "PUT", body: { policy: "automatic" } });
    await roundsUntil(
      service,
      async () => (await isWhole(2)) && (await operations()).every(({ state }) => state !== "running"),
    );
    expect((await operations()).map(({ kind, by }) => [kind, by])).toEqual([
      ["set-policy", "admin"],
      ["switch", `operator:${id}:ann`],
      ["founding", undefined],
    ]);
  });
});

it(
  "the host name of a webhook is hidden from a viewer in every list, event, stream and error",
  { timeout: 60_000 },
  async () => {
    await createService();
    const { token: viewer } = await tokenOf("viewer");
    // The receiver's host, at a port where nothing listens: the error names both.
    const { hostname } = new URL(inject("receiverUrl"));
    const body = { url: `http://${hostname}:1/hook` };
    const { id } = await (await ask(`${ALPHA}/webhooks`, { body })).json<WebhookCreated>();
    const read = async (path: string, token: string): Promise<string> => {
      const reader = (await ask(`${ALPHA}/${path}`, { token })).body!.pipeThrough(new TextDecoderStream()).getReader();
      let text = "";
      for (let part = await reader.read(); !part.done; part = await reader.read()) {
        text += part.value;
        if (path === "events/stream" && /webhook-created.*\n\n/.test(text)) break;
      }
      await reader.cancel();
      return text;
    };
    const deliveries = `webhooks/${id}/deliveries`;
    await vi.waitFor(async () => expect(await read(deliveries, ADMIN)).toContain(hostname), { timeout: 30_000 });
    for (const path of ["webhooks", "events", "events/stream", deliveries]) {
      expect([path, await read(path, ADMIN)]).toEqual([path, expect.stringContaining(hostname)]);
      const seen = await read(path, viewer);
      expect([path, seen.includes(hostname), seen.includes("(hidden)")]).toEqual([path, false, true]);
    }
  },
);

describe("malformed input gets a short refusal", () => {
  it.each(["commands", "poll", "tokens"])("JSON that is nested 5,000 deep, at %s", async (path) => {
    await createService();
    const body = `{"command":"switch","to":${"[".repeat(5_000)}${"]".repeat(5_000)}}`;
    const detail = await refusedWith(await ask(`${ALPHA}/${path}`, { body }), "invalid-request");
    expect(detail).toBe("the whole body: it is nested more than 32 deep: send what /docs describes");
  });

  it("but brackets inside a string do not count as nesting", async () => {
    await createService();
    const body = { command: "switch", to: `\\"${"[".repeat(50)}` };
    expect(await refusedWith(await ask(`${ALPHA}/commands`, { body }), "invalid-request")).toMatch(/^to: /);
  });

  it("an unknown key of 100 kB", async () => {
    await createService();
    const body = { command: "switch", ["k".repeat(100_000)]: 1 };
    expect(await refusedWith(await ask(`${ALPHA}/commands`, { body }), "invalid-request")).toBe(
      `${"k".repeat(80)}...: 1 is not accepted: there is no such field: leave it out`,
    );
  });
});
