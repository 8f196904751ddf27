/** The HAProxy of the manual in front of a real dataservice: its checks lead writers to the next primary. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect } from "vitest";
import { OwnedChild } from "../../support/harness/child.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const HAPROXY = "/usr/sbin/haproxy";
const EXAMPLE = new URL("../../../monitoring/haproxy.cfg", import.meta.url);
const ASK_MS = 10_000;
const POLL_LIMITS = { deadlineMs: 30_000, everyMs: 50 };

/** The example, with this cluster's ports in place of its addresses. */
function exampleFor(cluster: RealCluster, { writers, readers }: { writers: number; readers: number }): string {
  const example = readFileSync(EXAMPLE, "utf8").replace("127.0.0.1:5000", `127.0.0.1:${writers}`);
  return example
    .replace("127.0.0.1:5001", `127.0.0.1:${readers}`)
    .replaceAll(/server (db\d) \S+ check port 8008/g, (_, name: string) => {
      const { plan } = cluster.host(name);
      return `server ${name} 127.0.0.1:${plan.server?.member.port} check port ${plan.monitoringPort}`;
    });
}

// Spec: CHECK-1, CHECK-2
describe.skipIf(!existsSync(HAPROXY))("HAProxy (skipped where it is not installed)", () => {
  test("follows a failover: writers reach the primary, and readers reach replicas", async ({
    ownStage,
    onTestFinished,
  }) => {
    const cluster = await ownStage.cluster({ isMonitored: true });
    const { primary: first, epoch } = await cluster.untilOnline();
    const [writers = 0, readers = 0] = await fixedPorts(2);
    const config = join(cluster.directory, "haproxy.cfg");
    writeFileSync(config, exampleFor(cluster, { writers, readers }));
    const haproxy = await OwnedChild.start({
      name: "HAProxy",
      command: HAPROXY,
      args: ["-db", "-f", config],
      cwd: cluster.directory,
      logFile: join(cluster.directory, "haproxy.log"),
    });
    onTestFinished(() => haproxy.end(ASK_MS));

    /** Who serves a new session on this port. */
    const memberAt = (port: number, isWriter: boolean) =>
      withSession({ port, deadlineMs: ASK_MS }, async (client) => {
        if (isWriter) await client.query("create table if not exists written ()");
        const { rows } = await client.query<{ port: number }>("select inet_server_port() as port");
        return cluster.servers.find((server) => server.port === rows[0]?.port)?.member ?? "a stranger";
      });
    const write = () => memberAt(writers, true);
    const read = () => memberAt(readers, false);
    const untilLedTo = (ask: () => Promise<string>, isRight: (member: string) => boolean) =>
      until("clients are led to the right server", POLL_LIMITS, async () => {
        const member = await ask().catch((error: Error) => error.message);
        return isRight(member) ? member : notYet(member);
      });

    await untilLedTo(write, (member) => member === first);
    await untilLedTo(read, (member) => member !== first && member.startsWith("db"));

    await cluster.host(first ?? "").kill();
    const { primary: next } = await cluster.untilPrimary({ afterEpoch: epoch });
    await untilLedTo(write, (member) => member === next);
    const last = ["db1", "db2", "db3"].find((member) => member !== first && member !== next);
    await untilLedTo(read, (member) => member === last);
    expect(await write()).toBe(next);
  });
});
