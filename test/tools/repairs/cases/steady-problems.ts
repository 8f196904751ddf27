/** One cause is one problem, from its beginning to its end. Each problem that comes or goes can be an alert. */
import { setTimeout as sleep } from "node:timers/promises";
import { isOutage } from "#shared/domain/problems/declare.ts";
import { type Case, type Fault, Finding } from "../case.ts";
import type { ProblemLine } from "../remedy.ts";
import type { Testbed } from "../testbed.ts";

const ENGINES = ["postgres", "mariadb", "mysql"] as const;
const needs = { isPair: true };
const LOOK_EVERY_MS = 150;
const REPLICA_AWAY_MS = 45_000;

/** Returns each different list of problems that `ls` has shown during `work`. */
async function record(testbed: Testbed, work: () => Promise<unknown>): Promise<ProblemLine[][]> {
  const lists: ProblemLine[][] = [];
  const summarize = (list: ProblemLine[] = []) => list.map(({ member, code }) => `${member ?? "-"} ${code}`).join(", ");
  const ended = work().then(() => true);
  while (!(await Promise.race([ended, sleep(LOOK_EVERY_MS, false)]))) {
    const { problems } = await testbed.cluster.status();
    if (summarize(problems) === summarize(lists.at(-1))) continue;
    testbed.log(`ls: ${summarize(problems)}`);
    lists.push(problems);
  }
  return lists;
}

function expectOneStretch(lists: ProblemLine[][], what: string, matches: (problem: ProblemLine) => boolean): void {
  const shown = lists.map((list) => (list.some(matches) ? "x" : " ")).join("");
  if (!/^ *x+ *$/.test(shown)) throw new Finding(`${what} is not shown exactly once: [${shown}]`);
}

async function loseReplica(testbed: Testbed): Promise<Fault> {
  const host = testbed.cluster.host((await testbed.roles()).replica);
  const lists = await record(testbed, async () => {
    await host.stopServer("immediate");
    await host.crash();
    await sleep(REPLICA_AWAY_MS);
    await host.startAgent();
    await testbed.cluster.untilSettled();
  });
  expectOneStretch(lists, "sync-degraded", ({ code }) => code === "sync-degraded");
  return {};
}

async function losePrimary(testbed: Testbed): Promise<Fault> {
  const { cluster } = testbed;
  const [{ primary }, { epoch }] = [await testbed.roles(), await cluster.status()];
  const lists = await record(testbed, async () => {
    await cluster.host(primary).freeze();
    await cluster.untilPrimary({ afterEpoch: epoch });
    await cluster.host(primary).crash();
    await cluster.host(primary).startAgent();
    await cluster.untilSettled();
  });
  expectOneStretch(lists, "the outage", isOutage);
  expectOneStretch(lists, "sync-degraded", ({ code }) => code === "sync-degraded");
  if (lists.flat().some(({ code }) => code === "writes-lost")) throw new Finding("writes-lost was shown");
  return {};
}

// Spec: PROBLEM-1
export const CASES: Case[] = [
  { name: "report/steady/replica-lost", engines: ENGINES, needs, inject: loseReplica },
  { name: "report/steady/primary-lost", engines: ENGINES, needs, inject: losePrimary },
];
