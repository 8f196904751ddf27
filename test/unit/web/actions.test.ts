/** What the page offers: each command as the console types it, and none that forces anything. */
import { describe, expect, it } from "vitest";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { buildProblem } from "#shared/domain/problems/declare.ts";
import { MEMBER_PROBLEMS } from "#shared/domain/problems/members.ts";
import { zOperatorCommand, type Status } from "#shared/protocol/api.ts";
import type { IncidentLine } from "#shared/protocol/incidents.ts";
import { lossLines } from "../../../worker/web/losses.ts";
import { listMemberActions, findAction, listServiceActions } from "../../../worker/web/actions.ts";
import { summarize, computeWriteVerdict } from "../../../worker/web/verdict.ts";
import { datasource, FAILOVER_ABORTED, router, status } from "../cli/statuses.ts";

const HEALTHY = status({
  datasources: [datasource("db1", { role: "primary", writable: true }), datasource("db2", {}), datasource("db3", {})],
});
const SHUNNED = status({
  datasources: [
    datasource("db1", { role: "primary" }),
    datasource("db2", { state: "shunned", reason: { kind: "manually-shunned" } }),
    datasource("db3", { state: "offline" }),
  ],
});
const words = (orders: { commandLine: string }[]) => orders.map((order) => order.commandLine);

describe("the status page offers", () => {
  it("in a healthy dataservice, buttons to switch the primary and to shun a replica", () => {
    expect(words(listServiceActions(HEALTHY))).toEqual(["switch"]);
    expect(words(listMemberActions("db1", HEALTHY))).toEqual([]);
    expect(words(listMemberActions("db2", HEALTHY))).toEqual(["switch to db2", "datasource db2 shun"]);
  });

  it("the buttons `recover` and `welcome` for a shunned member, and `online` for an offline one", () => {
    expect(words(listMemberActions("db2", SHUNNED))).toEqual(["datasource db2 recover", "datasource db2 welcome"]);
    expect(words(listMemberActions("db3", SHUNNED))).toEqual(["datasource db3 online", "datasource db3 shun"]);
    expect(words(listServiceActions(SHUNNED))).toEqual(["switch", "recover"]);
  });

  it("a failover where there is no primary", () => {
    expect(words(listServiceActions(FAILOVER_ABORTED))).toEqual(["failover", "recover"]);
  });

  it("only valid commands without force, each with a description of its effects", () => {
    const typed = ["switch", "switch to db2", "failover", "failover to db2", "recover", "set policy manual"];
    const verbs = ["recover", "online", "shun", "welcome"].map((verb) => `datasource db2 ${verb}`);
    for (const each of [...typed, ...verbs]) {
      const order = findAction(each, HEALTHY);
      expect(order?.commandLine).toBe(each);
      expect(order?.effects.join(" ")).toMatch(/\w/);
      const command = zOperatorCommand.parse(order?.command);
      expect("force" in command && command.force).toBe(false);
    }
  });

  it.each([
    "failover --force",
    "datasource db9 recover",
    "datasource db2 provision",
    "datasource MEMBER shun",
    "set policy none",
    "switch db2",
    "select pg_wal_replay_resume()",
    "restored",
    "",
  ])("no button for `%s`", (text) => {
    expect(findAction(text, HEALTHY)).toBeNull();
  });
});

const problem = (code: ProblemCode, member: string | null = null) => ({ code, member, detail: "", remedy: "" });

describe("the headline of the status page", () => {
  it.each<[string, string, Partial<Status>]>([
    ["good", "Clients can write to db1", {}],
    ["good", "Clients can write to db1", { problems: [problem("disk-full", "db2")] }],
    ["bad", "Writes to db1 may hang", { problems: [problem("commits-wait")] }],
    ["bad", "Nobody can write", { problems: [problem("primary-not-writable", "db1")] }],
    ["bad", "No member is reporting to the coordinator", { problems: [problem("no-member-heard", null)] }],
    ["busy", "This is the standby coordinator", { coordinator: { ...HEALTHY.coordinator, standing: "standby" } }],
    ["bad", "The standby cannot take over: writes may have stopped", { problems: [problem("standby-waits")] }],
    ["busy", "Writes may have stopped: db1 is silent", { problems: [problem("primary-silent", "db1")] }],
    ["busy", "Writes may have stopped: db1 is silent", { writesInDoubt: "agent-silent" }],
    ["busy", "Commits on db1 may wait for a replica", { writesInDoubt: "commits-wait" }],
    ["busy", "Clients may be unable to write to db1", { writesInDoubt: "unresponsive" }],
    ["busy", "The primary is being moved", { operation: { op: 2, kind: "switch", step: "draining" } }],
    ["busy", "Clients wait for a new primary", { primary: null, problems: [problem("failover-under-way")] }],
    ["bad", "Nobody can write", { primary: null, problems: [problem("no-candidate")] }],
    ["busy", "alpha has not started yet", { founded: false, primary: null }],
  ])("has the tone %s and says: %s", (tone, headline, given) => {
    expect(computeWriteVerdict({ ...HEALTHY, ...given })).toEqual({ tone, headline });
  });
});

it("the confirmation of a switch names the sessions that it would cut", () => {
  const cut = { reason: "locks", detail: "they hold locks", remedy: "Release them." };
  const wouldCut = [
    { ...cut, count: 2 },
    { ...cut, count: 5, target: "db3" },
  ];
  const kept = { ...HEALTHY, routers: [{ ...router("app1", 1, 7), keepsSessions: true, wouldCut }] };
  const cutBy = (typed: string) => findAction(typed, kept)?.effects.filter((effect) => effect.includes("would cut"));
  expect(cutBy("switch to db2")).toEqual([
    "A switch would cut 2 sessions through app1: they hold locks (locks). Release them.",
  ]);
  expect([cutBy("switch to db3")?.length, cutBy("switch")?.length]).toEqual([2, 2]);
});

describe("the status page's summary of lost writes", () => {
  const { example } = MEMBER_PROBLEMS["writes-lost"];
  const withLoss = (facts: object): Status => ({
    ...HEALTHY,
    problems: [buildProblem(MEMBER_PROBLEMS, "writes-lost", { ...example, ...facts } as never)],
  });
  const incident = (verdict: string, toWallMs: number | null) => ({ toWallMs, loss: { verdict } }) as IncidentLine;

  it.each<[object, string, string]>([
    [{}, "bad", "Writes were lost on db1: 2 commits"],
    [{ causes: ["it was reset"] }, "bad", "Writes were lost on db1: 2 commits. Its log may not hold them all"],
    [
      { reports: ["a clone. It had 3 errant transactions: 0-1-7"] },
      "bad",
      "Writes were lost on db1: 3 errant transactions",
    ],
    [{ windows: ["from 1 to 2"] }, "bad", "Writes were lost on db1, made from 1 to 2: 2 commits"],
    [{ losses: ["5 bytes", "7 bytes"] }, "bad", "Writes were lost on db1: 5 bytes, and 7 bytes"],
    [
      { losses: ["an unknown amount"], reports: [], isCertain: false },
      "warn",
      "Writes may have been lost on db1: an unknown amount",
    ],
  ])(
    "is one line, is repeated in the headline, and stays after a later incident that lost nothing (loss: %j)",
    (facts, tone, text) => {
      expect(lossLines(withLoss(facts), incident("none", null))).toEqual([{ tone, text }]);
      expect(summarize(withLoss(facts))).toMatchObject({ tone, headline: `Clients can write to db1. ${text}` });
    },
  );

  it("does not attribute an earlier loss to the current outage", () => {
    const outage = { ...incident("unknown", null), oldPrimary: "db3" };
    expect(lossLines(withLoss({}), outage).map(({ text }) => text)).toEqual([
      "Not known yet whether writes were lost in this incident",
      "Earlier: Writes were lost on db1: 2 commits",
    ]);
  });

  it.each<Partial<Status>>([
    { coordinator: { ...HEALTHY.coordinator, state: "restoring", standing: "taking-over" } },
    { writesInDoubt: "agent-silent" },
  ])("does not claim that nothing was lost while the current state is unknown: %j", (given) => {
    expect(lossLines({ ...HEALTHY, wallMs: 1_000, ...given }, incident("none", 0))).toEqual([]);
  });

  it("tells for one day whether the last incident lost writes, when no `writes-lost` problem is listed", () => {
    const now = { ...HEALTHY, wallMs: 100_000_000 };
    expect(lossLines(now, incident("none", 99_820_000))).toEqual([
      { tone: "good", text: "Nothing was lost in the incident 3 min ago" },
    ]);
    expect(lossLines(now, incident("unknown", null))).toMatchObject([{ tone: "warn" }]);
    expect(lossLines(now, incident("certain", 0))).toEqual([]);
  });
});
