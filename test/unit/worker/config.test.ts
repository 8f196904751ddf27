/** The servers' configuration over the HTTP API. Spec: CONFIG-1 */
import { expect } from "vitest";
import type { TokenCreated } from "#shared/protocol/api.ts";
import { zConfig } from "#shared/protocol/config.ts";
import { it } from "./fixtures.ts";
import { ask, foundedService, refusedWith } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";

it("a change of server settings is refused if a viewer sends it, or if it is unsafe or invalid", async () => {
  await foundedService();
  const { token } = await (await ask(`${ALPHA}/tokens`, { body: { kind: "viewer" } })).json<TokenCreated>();
  const change = (settings: object, as = {}) =>
    ask(`${ALPHA}/commands`, { body: { command: "config", settings }, ...as });
  await refusedWith(await change({ work_mem: "1MB" }, { token }), "forbidden");
  expect(await refusedWith(await change({ FSync: "off" }), "config-refused")).toContain("depends on fsync");
  await refusedWith(await change({ work_mem: "1".repeat(2_001) }), "invalid-request");
  await refusedWith(await change({ work_mem: 1 }), "invalid-request");
  const config = zConfig.parse(await (await ask(`${ALPHA}/config`, { token })).json());
  expect(config).toMatchObject({ number: 0, settings: {}, change: null });
});
