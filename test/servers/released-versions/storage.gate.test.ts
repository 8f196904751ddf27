/** Today's coordinator opens the storage of a released one, and answers the agents that were enrolled there. */
import { execFileSync } from "node:child_process";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { z } from "zod";
import { type Poll, type Reply, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import type { Deliveries, Status } from "#shared/protocol/api.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { readApi, readExchanges, PREVIOUS, RELEASED, releasedPath, replySchema } from "../../fixtures/released/read.ts";
import { OLDEST_PROTOCOL_VERSION } from "#shared/domain/version.ts";

const ANSWER_MS = 20_000;
const RUN_MS = 120_000;
/** What the previous release's agents always report of a server, and the first release's did not. */
const NEWER_FIELDS = { wroteOutsideReign: false };

/** What the coordinator has stored of a status; the rest comes with polls. */
function storedOf(status: Status): object {
  const { dataservice, founded, policy, epoch, primary, operation } = status;
  const durability = { ...status.durability, doubt: undefined };
  const members = status.datasources.map(({ member, role, state, reason, sinceWallMs }) => {
    return { member, role, state, reason, sinceWallMs };
  });
  return { dataservice, founded, policy, epoch, primary, durability, operation, members };
}

/** Transcripts and sentences are made from the stored events when they are read, and these phrases have been reworded since. */
const REWORDED = [
  ["LEFT THE MASTER'S LOG", "DIVERGED FROM THE MASTER'S LOG"],
  ["ARE ITS OWN", "ARE NOT ON THE MASTER"],
  ["WHAT IS ITS OWN IS KEPT ASIDE FIRST", "TRANSACTIONS THAT THE MASTER LACKS ARE SAVED FIRST"],
  ["HEARS NO PREVIOUS MASTER", "FINDS NO PREVIOUS MASTER"],
  ["its server may still accept writes", "it has not reported as a read-only replica"],
] as const;

function reworded(answer: object): object {
  return JSON.parse(REWORDED.reduce((text, [was, is]) => text.replaceAll(was, is), JSON.stringify(answer))) as object;
}

describe.each(RELEASED)("the storage of version %s", (version) => {
  const { people, dataservices } = readApi(version);
  let tempdir: string;
  let coordinator: RealCoordinator;
  let client: Client;

  beforeAll(async () => {
    tempdir = makeTempdir();
    execFileSync("tar", ["-xzf", releasedPath(version, "coordinator.tar.gz"), "-C", tempdir]);
    coordinator = await RealCoordinator.start(tempdir);
    client = as(coordinator.adminToken);
  });

  afterAll(async () => {
    await coordinator?.end();
    const left = await clearDirectory(tempdir, { files: [], segments: [] });
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  function as(token: string): Client {
    return clientFor(coordinator.url, token, AbortSignal.timeout(RUN_MS));
  }

  async function ask<T>(path: string, token: string, body?: unknown): Promise<T> {
    const response = await fetch(`${coordinator.url}/v1/dataservices/${path}`, {
      headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
      ...(body === undefined ? {} : { method: "POST", body: JSON.stringify(body) }),
      signal: AbortSignal.timeout(ANSWER_MS),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${text}`);
    return JSON.parse(text) as T;
  }

  // First of all: what the silence of the agents means is told with time.
  test.each(dataservices)(
    "holds the dataservice $status.dataservice with its members, history and tokens",
    async (was) => {
      const name = was.status.dataservice;
      expect(storedOf(await client.status(name))).toMatchObject(storedOf(was.status));
      expect(await client.operations(name)).toMatchObject(reworded(was.operations));
      expect(await client.tokens(name)).toMatchObject(was.tokens);
      expect(await client.webhooks(name)).toMatchObject(was.webhooks);
      const { events } = await client.events(name, 0);
      expect(events.slice(0, was.events.length)).toMatchObject(reworded(was.events));
    },
  );

  // Spec: SETTING-5
  test("keeps the dataservice's timeouts, and `set timing default` is suggested if the default timeouts have changed since that version", async () => {
    const isFormer = Number(version) < 5;
    const former = { ttlMs: 5_000, silentMs: 10_000, suspicionMs: 2_000, promoteMs: 10_000, takeoverMs: 10_000 };
    expect(await client.settings("steady")).toMatchObject(isFormer ? former : { ttlMs: 12_000, silentMs: 15_000 });
    expect(await client.tolerance("steady")).toMatchObject(
      isFormer ? { timing: "medium", commands: ["set timing default"] } : { timing: "default", commands: [] },
    );
  });

  test("still has the event that was not delivered to a webhook", async () => {
    const webhook = dataservices.flatMap(({ webhooks }) => webhooks).find(({ events }) => events !== null);
    const path = `steady/webhooks/${webhook?.id}/deliveries`;
    const { pending, dead } = await ask<Deliveries>(path, coordinator.adminToken);
    expect([...pending, ...dead].map(({ type }) => type)).toEqual(["token-created"]);
  });

  test("lets the current coordinator answer every enrolled agent, once that speaks the previous release's protocol", async () => {
    const schema = replySchema(PREVIOUS[0] ?? "");
    const last = new Map(readExchanges(version).map((each) => [`${each.poll.dataservice}/${each.poll.host}`, each]));
    const tokens = new Map(
      dataservices.flatMap(({ status, agents }) =>
        agents.map(({ host, token }) => [`${status.dataservice}/${host}`, token]),
      ),
    );
    expect([...last.keys()].toSorted()).toEqual([...tokens.keys()].toSorted());
    const leases: string[] = [];
    // From version 3 on the storage knows that its folder has moved, and decides once the members have confirmed that.
    const confirmed = new Map<string, Poll["installation"]>();
    // Routes and commands come once the other hosts have been heard, too.
    for (const turn of [1, 2, 3, 4]) {
      for (const [agent, { poll }] of last) {
        const installation = confirmed.get(agent);
        const server = poll.server && {
          ...NEWER_FIELDS,
          ...poll.server,
          health: UNKNOWN_HEALTH,
          ...(PREVIOUS.includes(version) && poll.server),
        };
        const next = {
          ...poll,
          protocol: OLDEST_PROTOCOL_VERSION,
          server,
          seq: poll.seq + turn,
          leaseRemainingMs: poll.leaseRemainingMs && 1,
          installation,
        };
        const reply = await ask<Reply>(`${poll.dataservice}/poll`, tokens.get(agent) ?? "", next);
        const { error } = schema.safeParse(reply);
        expect(error && z.prettifyError(error)).toBeUndefined();
        expect(reply.answersSeq).toBe(next.seq);
        if (reply.installation) {
          const { number, mac } = reply.installation;
          confirmed.set(agent, { number, mac, electorate: ["db1", "db2", "db3"] });
        }
        if (reply.lease) leases.push(agent);
      }
    }
    expect(leases).toContain("steady/db1");
    expect((await client.tolerance("steady")).observedMs).toBeGreaterThan(0);
  });

  test("still accepts the users' tokens, and refuses the revoked one", async () => {
    await expect(as(people.viewer).status("steady")).resolves.toMatchObject({ dataservice: "steady" });
    await expect(as(people.revoked).status("steady")).rejects.toThrow(/token/);
    const command = { command: "set-policy", policy: "automatic" } as const;
    await expect(as(people.viewer).command("steady", command)).rejects.toThrow(/viewer/);
    await expect(as(people.operator).command("steady", command)).resolves.toMatchObject({ kind: "set-policy" });
  });
});
