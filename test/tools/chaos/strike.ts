/** What a fault or an operator's act is, and what it may use. */
import type { Machine } from "../../support/harness/hosts/machine.ts";
import type { Random } from "../../sim/simulator/random.ts";
import type { ClientNews } from "./clients.ts";
import type { Dataservice } from "./dataservice.ts";
import type { Entry } from "./history.ts";
import type { RelayMode } from "./relay.ts";

export interface Scene {
  service: Dataservice;
  random: Random;
  now: () => number;
  note: (entry: Entry) => void;
  /** Gives the clients the members' present addresses, and what else has changed. */
  tellClients: (news?: ClientNews) => void;
  /** Sets how the pair's relay treats the agents' requests. */
  setRelayMode: (mode: RelayMode) => void;
}

export type Repair = (() => unknown) | void;
export type Strike = (host: Machine, scene: Scene) => Repair | Promise<Repair>;

/** An operator's command has failed. That is counted, and the dataservice must be well afterwards all the same. */
export class Refused extends Error {}

export async function command(host: Machine, line: string, input = ""): Promise<void> {
  const { status, output } = await host.run(line, input);
  if (status !== 0) throw new Refused(`${host.name}: ${line}: ${output.trim()}`);
}
