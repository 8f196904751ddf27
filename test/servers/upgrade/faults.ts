/** Makes one test for each fault at each step of an upgrade. Whatever happens, all members end on one version with every commit. */
import { expect } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { findProcesses } from "../../support/harness/upgradable.ts";
import { NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { test } from "../../support/servers/fixtures.ts";
import { expectWhole, LIMITS, majorOf, startWriting, untilEnded } from "./outcome.ts";

export const STEPS = ["checking", "pausing", "entering", "converting", "starting", "opening", "moving"] as const;
type Step = (typeof STEPS)[number];
type Fault = (cluster: RealCluster) => unknown;

/** A step can be too short to be seen, and then the next one counts. One that runs `pg_upgrade` counts once it does. */
export async function untilStep(cluster: RealCluster, step: Step): Promise<void> {
  await until(`the step ${step}`, { ...LIMITS, everyMs: 10 }, async () => {
    const { operation } = await cluster.status();
    const beyond = STEPS.indexOf(operation?.step as Step) - STEPS.indexOf(step);
    const isAtWork = () => !["checking", "converting"].includes(step) || findUpgradeTool(cluster) !== undefined;
    return beyond > 0 || (beyond === 0 && isAtWork()) || notYet(JSON.stringify(operation));
  });
}

export function findUpgradeTool(cluster: RealCluster): number | undefined {
  return findProcesses(cluster.host("db1"), /^\S+pg_upgrade -b/)[0];
}

interface Expectations {
  /** The version that the dataservice must have afterwards, if only one is right. */
  mustEndOn?: number;
  /** The fault can cause an ordinary failover, after which the old primary needs `auto_rebuild`. */
  mayFailOver?: boolean;
}

export function testFault(
  title: string,
  step: Step,
  fault: Fault,
  { mustEndOn, mayFailOver }: Expectations = {},
): void {
  test(
    `an upgrade leaves all members on one version with every commit, despite this fault: ${title} in the step "${step}"`,
    { timeout: 400_000 },
    async ({ ownStage }) => {
      const running = await startWriting(ownStage, {
        count: 2,
        ...(mayFailOver && { create: { settings: { autoRebuild: true } } }),
      });
      const { cluster, rex } = running;
      const { op } = await cluster.client.command(DATASERVICE, { command: "upgrade", version: NEW.major });
      await untilStep(cluster, step);
      await fault(cluster);
      const { code, transcript } = await untilEnded(cluster, op);
      expect(transcript.join("\n")).not.toMatch(/no replica yet/);
      await running.writer.more(10, LIMITS.deadlineMs);
      const major = await majorOf(cluster.connectorPort);
      expect(major).toBe(mustEndOn ?? major);
      expect(major === OLD.major ? ["upgrade-refused", "upgrade-undone", "cancelled"] : [""]).toContain(code);
      await expectWhole(running, major);
      expect(await rex("events")).not.toMatch(/\blost\b.*writes|writes.*\blost\b/i);
      if (major === NEW.major || step !== "converting") return;
      await rex(`upgrade to ${NEW.major}`);
      await expectWhole(running, NEW.major);
    },
  );
}
