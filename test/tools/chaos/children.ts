/** Faults of an agent's connector and backup process. Each lasts a minute, and gets no repair. Spec: PROC-2 */
import { setTimeout as pause } from "node:timers/promises";
import type { Strike } from "./strike.ts";

const [ROUNDS, ROUND_MS] = [6, 10_000];

function strike(name: "connector" | "backup", signal: "KILL" | "STOP"): Strike {
  return async (host, { service, now, note }) => {
    const [fromMs, wanted] = [now(), signal === "KILL" ? "process-restarted" : "process-silent"];
    let wasShown = false;
    for (let round = 0; round < ROUNDS; round += 1) {
      if (round === 0 || signal === "KILL") await host.run(`kill -${signal} $(pgrep -f 'agent/${name}[.]cjs$')`);
      await pause(ROUND_MS);
      wasShown ||= (await service.look()).status?.problems?.some(({ code }) => code === wanted) === true;
    }
    note({ kind: "child-fault", atMs: now(), fromMs, name: `SIG${signal} to the ${name} process`, wasShown });
  };
}

export const CHILD_FAULTS = {
  "kill-connector": strike("connector", "KILL"),
  "freeze-connector": strike("connector", "STOP"),
  "kill-backups": strike("backup", "KILL"),
  "freeze-backups": strike("backup", "STOP"),
};
