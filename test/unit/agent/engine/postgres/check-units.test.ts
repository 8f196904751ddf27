/** What a service unit around the server means for a failover. */
import { expect, test } from "vitest";
import { checkServerUnit } from "../../../../../agent/engine/postgres/check/units.ts";

test.each([
  ["the server's own, which restarts it", { Restart: "on-failure", MainPID: "7" }, "fail", /and Restart=no$/],
  ["the server's own", { Restart: "no", MainPID: "7" }, "ok", /does not restart/],
  ["the agent's", { Restart: "always", MainPID: "5", KillMode: "process" }, "ok", /leaves the server alone/],
  [
    "one that ends the server with the agent",
    { Restart: "always", MainPID: "5", KillMode: "control-group" },
    "fail",
    /and KillMode=process$/,
  ],
  ["one that nobody tells of", {}, "warning", /systemctl cat/],
])("%s", (_, properties, level, detail) => {
  const verdict = checkServerUnit("its.service", 7, properties);
  expect([verdict.level, verdict.remedy ?? verdict.found]).toEqual([level, expect.stringMatching(detail)]);
});
