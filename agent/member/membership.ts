/**
 * What the agent does to its server when other hosts change their addresses, or when this host has been replaced or has
 * lost its state.
 */
import type { Logger } from "pino";
import type { MemberState } from "#shared/core/member/state.ts";
import type { Reply } from "#shared/domain/messages.ts";
import type { ServerConfig } from "../config/config.ts";
import type { Admissions, Engine } from "../engine/engine.ts";
import { Deadline } from "../os/deadline.ts";
import type { PollOutcome } from "./coordinator/failures.ts";

const FREEZE_MS = 5_000;
const FENCE_LIMITS = { fastMs: 500, killMs: 1_000, deadlineMs: 5_000 };
const RETRY_MS = 10_000;

export class Membership {
  readonly #server: ServerConfig;
  readonly #engine: Engine;
  readonly #log: Logger;
  /** The member addresses that were last admitted. */
  #known: Admissions["members"] = null;
  readonly #sources = new Map<string, string>();
  #pause = new Deadline(0);

  constructor(server: ServerConfig, engine: Engine, log: Logger) {
    [this.#server, this.#engine, this.#log] = [server, engine, log];
  }

  /**
   * Acts on a poll's outcome: admits new member addresses, stops replication on a replaced host, or fences the server
   * of an agent that has lost its state. Never blocks, and never throws.
   */
  handlePollOutcome(outcome: PollOutcome, state: MemberState | undefined): void {
    if (!this.#pause.isExpired) return;
    if (outcome.kind === "reply") void this.#admit(outcome.reply);
    else if (outcome.kind === "problem" && outcome.code === "host-replaced" && state) void this.#stopReceiving(state);
    else if (outcome.kind === "problem" && outcome.mustFence && state?.phase.kind === "observing") void this.#fence();
  }

  /**
   * Stops a writable server whose agent has lost its state. Unlike an ordinary fence, this reports no epoch as ended,
   * because the agent knows of none. Spec: ID-3
   */
  async #fence(): Promise<void> {
    this.#pause = new Deadline(FENCE_LIMITS.deadlineMs);
    const outcome = await this.#engine.fence(FENCE_LIMITS);
    const why = "this agent has lost its state, and its server accepted writes beside the primary";
    if (outcome.ok) this.#log.error(`${why}: the server was stopped`);
    else this.#log.error(outcome, `${why}: stop the server`);
  }

  /**
   * Stops replication on a replaced host, because its stream would acknowledge commits under the name of its
   * replacement. Spec: HOSTS-3
   */
  async #stopReceiving({ phase, live }: MemberState): Promise<void> {
    const { receiver, report } = live.view;
    if (phase.kind !== "closed" || report.state !== "running" || report.writable) return;
    if (!receiver.streaming && receiver.configured === null) return;
    this.#pause = new Deadline(RETRY_MS);
    const outcome = await this.#engine.freeze(FREEZE_MS);
    if (outcome.ok) this.#log.warn("this host was replaced: its server no longer replicates");
    else this.#log.error(outcome, "this host was replaced, and its server still replicates: stop it");
  }

  /** Admits the address from which a member's host has announced itself. That needs no coordinator. Spec: HOSTS-4 */
  async admitSource(member: string, address: string): Promise<void> {
    this.#sources.set(member, address.replace(/^::ffff:/, ""));
    await this.#writeRules(null);
  }

  /** Keeps the replication logins in step with the members and their addresses. Spec: HOSTS-4 */
  async #admit({ logNeeds, peers }: Reply): Promise<void> {
    if (!logNeeds) return;
    const addresses = logNeeds.map(
      ({ member }) => [member, peers.find(({ host }) => host === member)?.endpoint.host ?? null] as const,
    );
    // A member that stops reporting keeps its last address, so that a failover never waits for it to be admitted.
    const known = new Map(addresses.map(([member, address]) => [member, address ?? this.#known?.get(member) ?? null]));
    if (this.#known && [...known].join(" ") === [...this.#known].join(" ")) return;
    this.#known = known;
    for (const member of this.#sources.keys()) if (!known.has(member)) this.#sources.delete(member);
    await this.#writeRules(known);
  }

  async #writeRules(members: Admissions["members"]): Promise<void> {
    const admissions = { members, sources: this.#sources };
    try {
      if (this.#engine.admit) return await this.#engine.admit(admissions);
      const { admitMembers } = await import("../engine/postgres/config/member-rules.ts");
      const lines = admitMembers(this.#server, admissions);
      if (lines) this.#log.info({ lines }, "pg_hba.conf has new lines for the members");
    } catch (error) {
      [this.#known, this.#pause] = [null, new Deadline(RETRY_MS)];
      this.#log.debug({ error: String(error) }, "the members' addresses were not admitted");
    }
  }
}
