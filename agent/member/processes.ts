/** The health of this host's processes, for polls and metrics. */
import type { ProcessName, ProcessProblems } from "#shared/domain/processes.ts";
import { faultCount } from "../process/faults.ts";
import { readVitals, type Vitals } from "../process/vitals.ts";
import { ProcessHealth } from "./child.ts";

export type ProcessFigures = Vitals & { name: ProcessName; restarts: number };

export class HostProcesses {
  readonly #agent = new ProcessHealth("agent");
  readonly #children: ProcessHealth[];

  constructor(children: (ProcessHealth | undefined)[]) {
    this.#children = children.filter((each) => each !== undefined);
  }

  readonly troubles = (): ProcessProblems | undefined => {
    this.#agent.addFaults(faultCount() - this.#agent.faults);
    const found = [this.#agent, ...this.#children].flatMap(({ name, trouble }) =>
      trouble ? [[name, trouble] as const] : [],
    );
    return found.length > 0 ? Object.fromEntries(found) : undefined;
  };

  readonly figures = (): ProcessFigures[] => [
    { name: "agent", restarts: 0, ...readVitals() },
    ...this.#children.map(({ name, faults, restarts, running }) => ({
      name,
      faults,
      restarts,
      loopDelayMs: Math.max(
        0,
        ...Array.from(running, (each) => (each.isSilent ? each.silentMs : (each.vitals?.loopDelayMs ?? 0))),
      ),
      residentBytes: [...running].reduce((sum, { vitals }) => sum + (vitals?.residentBytes ?? 0), 0),
    })),
  ];
}
