/** Which version each agent runs, in the status and in the metrics. */
import { expect } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { zStatus } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import { ask, status } from "./service.ts";

it("an agent's version is taken from its last accepted poll", async ({ service: { members } }) => {
  const speak = (name: keyof typeof members, agent: string) =>
    members[name].speak((body, token) =>
      ask("/v1/dataservices/alpha/poll", { token, body, headers: { "User-Agent": agent } }),
    );
  await speak("db1", "interrex-agent/0.3.0");
  await speak("db2", "interrex-agent/0.3.0");
  await speak("db2", "interrex-agent/0.4.0-rc.1");
  await speak("db3", 'interrex-agent/1"}');
  const seen = zStatus.parse(await status());
  expect(seen.coordinator.version).toBe(RELEASE);
  expect(seen.datasources.map(({ manager }) => manager.version)).toEqual(["0.3.0", "0.4.0-rc.1", undefined]);
  const lines = (await (await ask("/metrics")).text()).split("\n");
  expect(lines.filter((line) => line.startsWith("interrex_agent_info"))).toEqual([
    'interrex_agent_info{dataservice="alpha",host="db1",version="0.3.0"} 1',
    'interrex_agent_info{dataservice="alpha",host="db2",version="0.4.0-rc.1"} 1',
  ]);
});
