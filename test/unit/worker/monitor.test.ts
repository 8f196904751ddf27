/** The token that reads all dataservices. Spec: TOKEN-1 */
import { expect } from "vitest";
import { createMacs } from "../../../worker/auth/mac.ts";
import { identifyCaller, monitorToken } from "../../../worker/auth/token.ts";
import { it } from "./fixtures.ts";
import { ask, CREATE, refusedWith, send } from "./service.ts";
import { ALPHA, subscribe, WEBHOOKS } from "./subscriber.ts";

it("the monitor token can list, read and scrape, but neither change anything nor get a secret", async ({ service }) => {
  const { token } = await (await ask("/v1/monitor-token", { body: {} })).json<{ token: string }>();
  await ask("/v1/dataservices", { body: { ...CREATE, name: "beta" } });
  expect(await (await ask("/metrics", { token })).text()).toMatch(/dataservice="alpha"[^]*dataservice="beta"/);
  for (const path of ["/v1/dataservices", ALPHA, `${ALPHA}/incidents`])
    expect((await ask(path, { token })).status).toBe(200);
  const { box } = await subscribe();
  expect(await (await ask(WEBHOOKS, { token })).text()).not.toContain(box);
  for (const [method, path, body] of [
    ["POST", "/v1/dataservices", { ...CREATE, name: "gamma" }],
    ["POST", "/v1/monitor-token", {}],
    ["GET", "/v1/copies/alpha"],
    ["GET", `${ALPHA}/hosts/db1`],
    ["POST", `${ALPHA}/tokens`, { kind: "operator" }],
    ["POST", `${ALPHA}/commands`, { command: "switch" }],
    ["DELETE", `${ALPHA}?confirm=alpha&force=true`],
  ] as const)
    await refusedWith(await ask(path, { token, method, body }), "forbidden");
  await service.members.db1.speak(async (poll, own) => {
    await refusedWith(await send(poll, token), "forbidden");
    await refusedWith(await ask("/v1/monitor-token", { token: own, body: {} }), "forbidden");
    return send(poll, own);
  });
});

it("the monitor token becomes invalid with the admin token that it was derived from", () => {
  const macs = createMacs("secret");
  const header = `Bearer ${monitorToken(macs, "old")}`;
  expect(identifyCaller(header, ["new", "old"], macs)).toEqual({ kind: "monitor" });
  expect(identifyCaller(header, ["new"], macs)).toBeNull();
});
