/** A replica that is held back: its server continues and looks healthy, and receives nothing. */
import { readProcessTitle } from "../../../agent/os/processes.ts";
import { freezeAll, thawAll } from "../../support/harness/freeze.ts";
import type { RealHost } from "../../support/harness/host.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";

/** Holds back a large write, and returns what ends that. MariaDB receives in a thread, which can only be slowed down, in kB/s. */
export async function holdReceiver(host: RealHost): Promise<() => Promise<void>> {
  const { server } = host.plan;
  if (server?.database?.engine === "mariadb") {
    await runAsAgent(server.member, "SET GLOBAL read_binlog_speed_limit = 64");
    return () => runAsAgent(server.member, "SET GLOBAL read_binlog_speed_limit = 0");
  }
  const receiver = await freezeReceiver(host);
  return async () => thawAll(receiver);
}

/** Makes the process hang that receives the log for the host's server; returns it, to be thawed. */
export function freezeReceiver(host: RealHost): Promise<number[]> {
  return freezeAll(`the receiver of ${host.name}`, () => {
    const receivers = host.servers.filter(isReceiver);
    if (receivers.length !== 1) throw new Error(`${host.name} has ${receivers.length} receivers: it must stream`);
    return receivers;
  });
}

function isReceiver(pid: number): boolean {
  return readProcessTitle(pid).startsWith("postgres: walreceiver");
}
