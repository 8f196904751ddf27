/** What a service unit around the server means for a failover. */
import { expect, test } from "vitest";
import { checkServerUnit } from "../../../../../agent/engine/postgres/check/units.ts";

test.each([
  ["the server's own unit, which restarts it", { Restart: "on-failure", MainPID: "7" }, "fail", /and Restart=no$/],
  ["the server's own unit, which does not restart it", { Restart: "no", MainPID: "7" }, "ok", /does not restart/],
  ["the agent's unit", { Restart: "always", MainPID: "5", KillMode: "process" }, "ok", /leaves the server alone/],
  [
    "an agent's unit that kills the server with the agent",
    { Restart: "always", MainPID: "5", KillMode: "control-group" },
    "fail",
    /and KillMode=process$/,
  ],
  ["a unit whose properties are unknown", {}, "warning", /systemctl cat/],
])(
  "--check verifies that systemd will neither restart the server nor kill it with the agent, given %s",
  (_, properties, level, detail) => {
    const verdict = checkServerUnit("its.service", 7, properties);
    expect([verdict.level, verdict.remedy ?? verdict.found]).toEqual([level, expect.stringMatching(detail)]);
  },
);
