/** Checks what an undone switch says about its primary against the server itself. Spec: SWITCH-9 */
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { HANGING_COMMIT_MS } from "#shared/core/cluster/operations/undo-switch.ts";
import type { Command } from "#shared/domain/messages.ts";
import type { Server } from "./server.ts";

/** A disk that has only just begun to hang looks like a busy one. */
function seemsToAccept({ accepts, stuckForMs }: Server): boolean {
  return accepts || (stuckForMs !== null && stuckForMs < HANGING_COMMIT_MS);
}

export class UndoneSwitches {
  readonly #fail: (what: string) => void;
  /** The servers that have accepted writes at some time since the last switch failed. */
  #writers = new Set<Server>();
  /** The commands to block sessions that were issued for the switch under way. */
  #blocks: string[] = [];
  /** Those of switches that have said that their primary serves. */
  readonly #void = new Set<string>();

  constructor(fail: (what: string) => void) {
    this.#fail = fail;
  }

  serverChanged(server: Server): void {
    if (server.accepts) this.#writers.add(server);
  }

  /** `serversOf`: a member's server and its copies. */
  stored(event: LogEvent, serversOf: (member: string) => Server[]): void {
    if (event.kind === "command-issued" && event.command === "shut") this.#blocks.push(event.id);
    if (event.kind === "sessions-purging") this.#blocks = [];
    if (event.kind === "switch-rolled-back") this.#writers = new Set(serversOf(event.member).filter(seemsToAccept));
    if (event.kind !== "switch-undone" || event.serving === null) return;
    const { serving } = event;
    const servers = serversOf(serving).filter((server) => server.accepts || this.#writers.has(server));
    if (servers.length === 0) this.#fail(`${serving} is said to serve, and has not since the switch failed`);
    else if (servers.every(({ isSessionBlocked }) => isSessionBlocked))
      this.#fail(`${serving} is said to serve, and blocks sessions`);
    for (const id of this.#blocks) this.#void.add(id);
  }

  taken(member: string, { id }: Command): void {
    if (this.#void.has(id)) this.#fail(`${member} was said to serve, and then obeys ${id}`);
  }

  /** A restored coordinator repeats what it had issued before. */
  restored(): void {
    this.#blocks = [];
    this.#void.clear();
  }
}
