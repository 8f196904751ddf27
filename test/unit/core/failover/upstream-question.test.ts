/**
 * Where time alone says that the last holder may not write any more, its replicas look whether it does so all the same,
 * before a freeze erases the evidence. One that is answered "writable" stops everything until a person, or the holder
 * itself, says otherwise.
 */
import { describe, expect, test } from "vitest";
import { inquiryTimeoutMs } from "#shared/core/cluster/failover/inquiry.ts";
import type { Command } from "#shared/domain/messages.ts";
import {
  answerInquiry,
  ask,
  IN_RECOVERY,
  pass,
  passWithout,
  phaseOf,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
  silencedCluster,
  type Cluster,
} from "../builders.ts";
import { givenTo, listen, reasonsOf, refusalOf, type Told } from "../listening.ts";
import { killServer, live, say, type Fault } from "../living.ts";

/** What a host answers to the question; the others hear that the upstream is read-only. */
function answers(value: (host: string) => string, { detail = "" } = {}): Fault {
  return {
    silent: ["db1"],
    obey: (host, { kind, id, op }) =>
      kind === "ask-upstream"
        ? { results: [{ id, op, outcome: "done", code: "", value: value(host), detail }] }
        : undefined,
  };
}

/** db1 has not been heard for as long as its lease can last; db3 has heard that its server accepts writes. */
function alarmed(): { cluster: Cluster; told: Told; fault: Fault } {
  const cluster = silencedCluster();
  const told = listen(cluster);
  const fault = answers((host) => (host === "db3" ? "writable" : "read-only"));
  live(cluster, 5_000, fault);
  return { cluster, told, fault };
}

// Spec: UPSTREAM-1
describe("log that still arrives from an unresponsive primary after its lease has expired", () => {
  function receiveFor(cluster: Cluster, ms: number): void {
    answerInquiry(cluster, REPLICAS, "no-answer", { server: { position: position("0/3000100") } });
    for (let step = 1; step * 500 <= ms && phaseOf(cluster).kind === "collecting"; step += 1) {
      expect(phaseOf(cluster)).toMatchObject({ inquiry: { kind: "asking" } });
      pass(cluster, 500);
      for (const host of REPLICAS) poll(cluster, host, { server: { position: position(`0/${3000100 + step}`) } });
    }
  }

  test("delays the failover until no more arrives", () => {
    const cluster = silencedCluster();
    receiveFor(cluster, 4_000);
    passWithout(cluster, 1_000, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", inquiry: { kind: "clear" } });
  });

  test("aborts the failover if it never stops", () => {
    const cluster = silencedCluster();
    receiveFor(cluster, cluster.state.durable.settings.failoverMs);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "upstream-writable" });
  });
});

describe("the replicas' check whether the old primary is still writable", () => {
  // Spec: UPSTREAM-1
  test("is requested once from every candidate, before any of them is frozen", () => {
    const cluster = silencedCluster();
    const told = listen(cluster);
    live(cluster, 5_000, { silent: ["db1"] });
    for (const name of REPLICAS) {
      const given = givenTo(told, name);
      expect([name, given.slice(0, 2)]).toEqual([name, ["ask-upstream", "freeze"]]);
      expect(given.filter((kind) => kind === "ask-upstream")).toHaveLength(1);
    }
    const isFreeze = ({ command }: { command: Command }): boolean => command.kind === "freeze";
    const isQuestion = ({ command }: { command: Command }): boolean => command.kind === "ask-upstream";
    expect(told.commands.findLastIndex(isQuestion)).toBeLessThan(told.commands.findIndex(isFreeze));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  });

  test("is directed at the server of the member whose lease has expired", () => {
    const cluster = silencedCluster();
    const told = listen(cluster);
    live(cluster, 1_000, { silent: ["db1"] });
    const questions = told.commands.filter(({ command }) => command.kind === "ask-upstream");
    expect(questions.map(({ command }) => "upstream" in command && command.upstream.member)).toEqual([
      "db1",
      "db1",
      "db1",
    ]);
  });

  test.each(["released", "asserted"] as const)(
    "is skipped if the old primary released its epoch or an operator forced the failover (%s)",
    (proof) => {
      const cluster = runningCluster();
      live(cluster, 2_000);
      const told = listen(cluster);
      const silent = proof === "asserted" ? ["db1"] : [];
      if (proof === "released") killServer(cluster, "db1");
      live(cluster, 5_500, { silent });
      if (proof === "asserted") ask(cluster, { kind: "failover", to: null }, { force: true });
      live(cluster, 5_000, { silent });
      expect(reasonsOf(told, "reign-ended")).toMatchObject([{ member: "db1", proof }]);
      expect(told.commands.some(({ command }) => command.kind === "ask-upstream")).toBe(false);
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
    },
  );

  test("does not wait forever for an agent that never answers", () => {
    const cluster = silencedCluster();
    const told = listen(cluster);
    const isDeaf: Fault = {
      silent: ["db1"],
      obey: (host, { kind, id, op }) =>
        host === "db3" && kind === "ask-upstream"
          ? { results: [{ id, op, outcome: "accepted", code: "", value: "", detail: "" }] }
          : undefined,
    };
    live(cluster, 10_000, isDeaf);
    expect(reasonsOf(told, "upstream-asked")).toContainEqual(
      expect.objectContaining({ member: "db3", answer: "no-answer" }),
    );
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  });

  // Spec: UPSTREAM-1
  test("keeps waiting until its timeout if a replica's agent refuses to run the check, and only then lets the failover continue", () => {
    const cluster = silencedCluster();
    const told = listen(cluster);
    const refuses: Fault = {
      silent: ["db1"],
      obey: (host, { kind, id, op }) =>
        host === "db3" && kind === "ask-upstream"
          ? { results: [{ id, op, outcome: "refused", code: "busy", value: "", detail: "" }] }
          : undefined,
    };
    live(cluster, inquiryTimeoutMs(cluster.state) - 100, refuses);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", inquiry: { kind: "asking" } });
    expect(told.commands.some(({ command }) => command.kind === "freeze")).toBe(false);
    live(cluster, 2_000, refuses);
    expect(reasonsOf(told, "upstream-asked")).toContainEqual(
      expect.objectContaining({ member: "db3", answer: "busy" }),
    );
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  });

  test.each(["no-answer", "read-only"])("lets the failover continue if every replica reports %s", (value) => {
    const cluster = silencedCluster();
    live(
      cluster,
      5_000,
      answers(() => value),
    );
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
  });
});

describe("an old primary that replicas find writable", () => {
  // Spec: UPSTREAM-1
  test("stops the failover before any replica is frozen", () => {
    const { cluster, told } = alarmed();
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "upstream-writable", proof: "expired" });
    expect(reasonsOf(told, "failover-aborted")).toMatchObject([{ code: "upstream-writable", members: ["db3"] }]);
    expect(told.commands.some(({ command }) => command.kind === "freeze")).toBe(false);
    expect(cluster.state.durable.epoch).toBe(1);
  });

  test("keeps the failover blocked, and the replicas are not asked to check it a second time", () => {
    const { cluster, told } = alarmed();
    live(cluster, 60_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "upstream-writable" });
    expect(givenTo(told, "db2").filter((kind) => kind === "ask-upstream")).toHaveLength(1);
  });

  test("is replaced only if an operator forces the failover", () => {
    const { cluster, fault } = alarmed();
    const before = cluster.state;
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }))).toBe("needs-force");
    expect(cluster.state).toBe(before);
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }, { force: true }))).toBe("accepted");
    live(cluster, 5_000, fault);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true, proof: "asserted" });
  });

  test("no longer blocks the failover once its own agent reports that it is fenced", () => {
    const { cluster } = alarmed();
    say(cluster, "db1", {
      ...releasedPatch(1),
      releaseCause: "lease-lost",
      server: { phase: "closed", report: IN_RECOVERY },
    });
    live(cluster, 5_000);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true, proof: "released" });
  });
});

// Spec: UPSTREAM-1
describe("an old primary that blocked a failover because it seemed writable, and whose host has since rebooted,", () => {
  const SLOW = "it is running, but could not be queried: no answer in time";

  /** The release of an agent from another boot is not believed, so this one reports none. */
  function booted(detail: string, server = {}): { cluster: Cluster; told: Told } {
    const cluster = silencedCluster();
    const told = listen(cluster);
    const first = answers(() => "writable", { detail });
    live(cluster, 5_000, first);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "upstream-writable" });
    say(cluster, "db1", { server: { phase: "closed", report: IN_RECOVERY, ...server } });
    return { cluster, told };
  }

  const hear = (cluster: Cluster, value: string, detail = "") => {
    const { obey } = answers(() => value, { detail });
    live(cluster, 60_000, { obey: (host, command) => (command.kind === "fence" ? {} : obey?.(host, command)) });
  };
  const questions = (told: Told) => givenTo(told, "db2").filter((kind) => kind === "ask-upstream").length;

  test("is replaced once it reports read-only, if it had only been slow to respond", () => {
    const { cluster } = booted(SLOW);
    hear(cluster, "read-only");
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true, proof: "expired" });
  });

  test.each([
    ["it had reported that it was writable", "", "read-only", "", 1],
    ["it now reports that it is writable", SLOW, "writable", "", 2],
    ["it stays slow", SLOW, "writable", SLOW, 6],
    ["it falls silent", SLOW, "no-answer", "", 6],
  ])("is not replaced if %s", (_, first, value, detail, times) => {
    const { cluster, told } = booted(first);
    hear(cluster, value, detail);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "upstream-writable" });
    expect([questions(told), cluster.state.durable.epoch]).toEqual([times, 1]);
  });

  test("is not replaced if its agent reports another address", () => {
    const { cluster, told } = booted(SLOW, { endpoint: { host: "elsewhere", port: 5432 } });
    hear(cluster, "read-only");
    expect([questions(told), phaseOf(cluster).kind]).toEqual([1, "vacant"]);
  });
});
