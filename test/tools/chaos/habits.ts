/** A sample of the repair checker's cases (test/tools/repairs/), on hosts with systemd and among the other faults. */
import { setTimeout as pause } from "node:timers/promises";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { queryAsRoot } from "../../support/harness/hosts/mysql.ts";
import type { Dataservice } from "./dataservice.ts";
import type { Strike } from "./strike.ts";

/** An administrator's time between two statements, in which the agent probes its server. */
const TYPING_MS = 2_500;

const FORGET_SOURCE = {
  postgres: ["ALTER SYSTEM SET primary_conninfo = ''", "SELECT pg_reload_conf()"],
  // If commits wait for this replica, its agent restarts replication in the pause, so it must be stopped again.
  binlog: ["STOP REPLICA", "STOP REPLICA; RESET REPLICA ALL"],
};

export async function typeSql(host: Machine, { engine }: Dataservice, statement: string): Promise<void> {
  if (engine === "postgres") await host.type("runuser -u postgres -- psql -Xq -v ON_ERROR_STOP=1", statement);
  else await queryAsRoot(host, statement);
}

export const HABITS = {
  /** PostgreSQL then waits for its clients' sessions, until the operator sends the signal that `ls` prints. */
  sigterm: async (host, { service }) => {
    await host.type("kill $(pgrep -o -x 'postgres|mariadbd|mysqld')");
    await pause(TYPING_MS);
    const { status } = await service.look();
    const problem = status?.problems?.find(({ code, member }) => code === "server-stopping" && member === host.name);
    const printed = /`(kill [^`]+)`/.exec(problem?.remedy ?? "")?.[1];
    // The last session may have ended meanwhile.
    if (printed) await host.run(printed);
  },
  "forget-source": async (host, { service }) => {
    for (const statement of FORGET_SOURCE[service.engine === "postgres" ? "postgres" : "binlog"]) {
      await typeSql(host, service, statement);
      await pause(TYPING_MS);
    }
  },
  /** The agent dies in the middle of a clone. */
  "interrupt-provision": async (host, { service, random }) => {
    const provision = service.at.mon1.run(`rex --yes datasource ${host.name} provision`);
    await pause(random.whole(2_000, 8_000));
    await host.type("systemctl kill -s KILL --kill-whom=main interrex-agent");
    await provision;
  },
} satisfies Record<string, Strike>;
