import { describe, expect, it, onTestFinished, vi } from "vitest";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import * as way from "#shared/net/http-target.ts";
import { renderEvent } from "../../../cli/render/events.ts";
import { formatLogTime, formatStatusTime } from "../../../cli/render/text.ts";
import { runArgs } from "../../../cli/run.ts";
import { parseScript } from "../../../cli/script.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";

/** The line of an event without its number and time. */
function told(kind: string, data: Record<string, unknown>): string {
  const prefix = "7 2026-01-01 13:00:00.005 UTC ";
  const line = renderEvent({ id: 7, wallMs: Date.UTC(2026, 0, 1, 13, 0, 0, 5), kind, data });
  expect(line.startsWith(prefix)).toBe(true);
  return line.slice(prefix.length);
}

function reason({ kind, ...data }: LogEvent): [string, Record<string, unknown>] {
  return [kind, data];
}

describe("an event is formatted as one readable line", () => {
  it.each<[LogEvent, string]>([
    [
      { kind: "operator-command", command: "failover", member: null, by: "operator:k1:anna", force: true },
      "operator-command by=operator:k1:anna command=failover force=true member=null",
    ],
    [
      { kind: "policy-changed", from: "automatic", to: "maintenance", policyVersion: 2 },
      "policy-changed from=automatic policyVersion=2 to=maintenance",
    ],
    [{ kind: "datasource-set", op: 4, member: "db1", to: "shunned" }, "datasource-set member=db1 op=4 to=shunned"],
    [
      { kind: "switch-rolled-back", op: 4, member: "db1", step: "draining", code: "drain-failed" },
      "switch-rolled-back code=drain-failed member=db1 op=4 step=draining",
    ],
    [
      {
        kind: "recovery-rebuilding",
        op: 4,
        member: "db1",
        fork: { timeline: 1, lsn: "0/3000000" },
        end: "0/3002000",
        bytes: 8_192,
      },
      "recovery-rebuilding bytes=8192 end=0/3002000 fork={lsn=0/3000000,timeline=1} member=db1 op=4",
    ],
    [
      { kind: "recovery-failed", op: 4, member: "db1", code: "rebuild-refused", detail: 'rebuild is "refuse"\n' },
      'recovery-failed code=rebuild-refused detail="rebuild is \\"refuse\\"\\n" member=db1 op=4',
    ],
    [
      { kind: "connectors-holding", op: 4, waitedFor: ["app1", "app2"] },
      "connectors-holding op=4 waitedFor=[app1,app2]",
    ],
  ])("%o", (given, line) => {
    expect(told(...reason(given))).toBe(line);
  });

  it.each<[string, Record<string, unknown>, string]>([
    [
      "token-created",
      { token: "k2", tokenKind: "agent", host: "db1", label: null, by: "admin" },
      "token-created by=admin host=db1 label=null token=k2 tokenKind=agent",
    ],
    [
      "token-revoked",
      { token: "k2", tokenKind: "viewer", host: null, label: "on call", by: "operator:k1:on call" },
      'token-revoked by="operator:k1:on call" host=null label="on call" token=k2 tokenKind=viewer',
    ],
    [
      "webhook-created",
      { webhook: "w1", origin: "https://example.com", by: "admin" },
      "webhook-created by=admin origin=https://example.com webhook=w1",
    ],
    [
      "webhook-deleted",
      { webhook: "w1", origin: "https://example.com", by: "admin" },
      "webhook-deleted by=admin origin=https://example.com webhook=w1",
    ],
    ["dataservice-created", { by: "admin" }, "dataservice-created by=admin"],
    [
      "forbidden",
      { token: "k3", tokenKind: "viewer", host: null, right: "command" },
      "forbidden host=null right=command token=k3 tokenKind=viewer",
    ],
  ])("%s", (kind, data, line) => {
    expect(told(kind, data)).toBe(line);
  });
});

describe("`events`", () => {
  const hourAgo = Date.now() - 3_600_000;
  const events = [
    {
      id: 1,
      wallMs: Date.UTC(2026, 0, 1),
      kind: "agent-started",
      data: { host: "db1" },
      text: "One.",
      topic: "members",
    },
    { id: 2, wallMs: hourAgo, kind: "command-issued", data: { member: "db2" }, text: "Two.", isInternal: true },
    { id: 3, wallMs: hourAgo, kind: "operator-command", data: { by: "operator:k1:Anna B" }, text: "Three." },
  ];

  async function printed(line: string, isTerminal: boolean): Promise<string[]> {
    vi.spyOn(way, "fetchFrom").mockImplementation(async () => Response.json({ events, last: 3 }));
    onTestFinished(() => void vi.restoreAllMocks());
    let said = "";
    const print = (text: string) => (said += text);
    const screen = { write: print, note: print, isTerminal } as unknown as Screen;
    const environment = {
      REX_URL: "http://127.0.0.1:1",
      REX_TOKEN: "token",
      REX_SERVICE: "alpha",
      HOME: "/nonexistent",
    };
    const how = { input: "script", signal: new AbortController().signal } as const;
    await runArgs({ screen, state: createSessionState(), environment, flags: {} }, parseScript(line)[0] ?? [], how);
    return said.split("\n").flatMap((each) => each.replace(/^.*? UTC +/, "") || []);
  }

  it.each([
    ["events", ["One.", "Three."]],
    ["events --all --since 2h", ["Two.", "Three."]],
    ["events --kind command", ["Two."]],
    ["events --until '2026-01-01 01:00 +01:00'", ["One."]],
    [`events --all --since '${formatStatusTime(hourAgo, "UTC")}'`, ["Two.", "Three."]],
    [`events --all --since '${formatLogTime(hourAgo)}' --until '${formatLogTime(hourAgo)}'`, ["Two.", "Three."]],
    [
      "events --until 2026-02-30",
      [
        expect.stringContaining("--until is '2026-02-30': there is no such date"),
        expect.stringContaining("2026-12-27 03:00"),
      ],
    ],
    ["events --since 2026-03-14 09:26", [expect.stringContaining("'09:26'"), expect.stringContaining("in quotes")]],
    ["events --member DB1", ["One."]],
    ["events --by 'anna b' --format raw", ['operator-command by="operator:k1:Anna B"']],
    ["events --since 5min", ["No event matches."]],
    ["events --member db1,db9", ["One.", "The log has nothing for --member db9: check the spelling."]],
    ["events --since 15", [expect.stringContaining("--since is '15'"), expect.stringContaining("such as 15min")]],
  ])("on a terminal, `%s` prints %j", async (line, lines) => {
    expect(await printed(line, true)).toEqual(lines);
  });

  it("prints every event as key=value when the output is a pipe", async () => {
    expect((await printed("events", false)).slice(0, 2)).toEqual([
      "agent-started host=db1",
      "command-issued member=db2",
    ]);
  });
});
