/** What is said beside the status screen. */
import { describe, expect, it } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { renderStatusNotes } from "../../../cli/render/problems.ts";
import { RECOVERED, router } from "./statuses.ts";

const WIDTH = 83;
const SYNC: Status["durability"] = { mode: "sync", goal: "sync", k: 1, members: ["db2", "db3"], settled: true };

function durable(patch: Partial<Status["durability"]>): string {
  return renderStatusNotes({ ...RECOVERED, durability: { ...SYNC, ...patch } }, WIDTH);
}

it("`ls` prints no notes about problems or durability for a healthy asynchronous dataservice", () => {
  expect(renderStatusNotes(RECOVERED, WIDTH)).toBe("");
});

it("`ls` prints no guarantee before the bootstrap", () => {
  const founding = { waitsFor: [], obstacle: "primary-not-running" as const, members: ["db1"], detail: "start db1" };
  expect(renderStatusNotes({ ...RECOVERED, founding, durability: SYNC }, WIDTH)).toBe("");
});

it("`ls` prints which replicas must acknowledge commits, or that none does", () => {
  expect(durable({})).toBe("Durability: sync, 1 of db2, db3 must acknowledge every commit.\n");
  expect(durable({ settled: false })).toContain("may still need other members");
  expect(durable({ k: 0, members: [] })).toContain(
    "no replica acknowledges: the newest commits are on the primary alone",
  );
});

// Spec: WATCH-3
it("`ls` does not claim synchronous durability while it is broken or unconfirmed", () => {
  expect(durable({ doubt: { kind: "broken", detail: "on db1, fsync is off" } })).toBe(
    "Durability: sync, but not for every commit: on db1, fsync is off.\n",
  );
  expect(durable({ doubt: { kind: "unseen", detail: "there is no primary" } })).toBe(
    "Durability: sync is configured, but cannot be confirmed now: there is no primary.\n",
  );
});

it("`ls` prints the target durability while a change is in progress", () => {
  expect(durable({ mode: "async", k: 0, members: [], settled: false })).toBe(
    "Durability: async; it is being changed to sync.\n",
  );
  expect(durable({ goal: "async" })).toContain("it is being changed to async");
  expect(durable({ mode: "async", goal: "async", k: 0, members: [], settled: false })).toContain("still protected");
});

describe("the list of problems", () => {
  const wrong = { member: "db1", code: "dataserver-stopped" as const, detail: "The server of db1 is stopped." };

  it("shows each problem as a sentence, with its remedy below", () => {
    const problems = [
      { ...wrong, remedy: "Type `datasource db1 recover` to have it back." },
      { ...wrong, detail: "db2: it passes by itself", remedy: "" },
    ];
    expect(renderStatusNotes({ ...RECOVERED, problems }, WIDTH)).toBe(
      [
        "",
        "PROBLEMS:",
        "* The server of db1 is stopped.",
        "  Type `datasource db1 recover` to have it back.",
        "* db2: it passes by itself",
        "",
      ].join("\n"),
    );
  });

  it("wraps at the terminal's width without splitting a command", () => {
    const remedy = "To have it back as a replica, type `datasource db1 recover --force`, and wait.";
    const text = renderStatusNotes({ ...RECOVERED, problems: [{ ...wrong, remedy }] }, 44);
    expect(text.split("\n").slice(3)).toEqual([
      "  To have it back as a replica, type",
      "  `datasource db1 recover --force`, and",
      "  wait.",
      "",
    ]);
  });

  it("is printed above the line about durability, with control characters escaped", () => {
    const problems = [{ ...wrong, detail: "db1: \u001b[2J\nFATAL", remedy: "" }];
    expect(renderStatusNotes({ ...RECOVERED, problems, durability: SYNC }, WIDTH)).toBe(
      "\nPROBLEMS:\n* db1: \\u001b[2J\\u000aFATAL\n\nDurability: sync, 1 of db2, db3 must acknowledge every commit.\n",
    );
  });
});

it("`ls` names the sessions that a switch would cut, in a section of their own", () => {
  const wouldCut = [{ reason: "locks", count: 2, detail: "they hold locks\u001B[2J", remedy: "Release them." }];
  const routers = [{ ...router("db1", 1, 2), keepsSessions: true, wouldCut }];
  const text = renderStatusNotes({ ...RECOVERED, routers }, 200);
  expect(text).toMatch(
    /^\nSESSIONS:\n\* A switch would cut 2 sessions through db1: they hold locks.*\n {2}Release them\.\n$/,
  );
  expect(text).not.toContain("\u001B");
});
