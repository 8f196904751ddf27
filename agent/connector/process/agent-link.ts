/**
 * A connector's connection to the current agent. While no agent is connected, log lines are buffered for the next one.
 */
import type { InspectSession, SessionAnswer } from "../../engine/session-state.ts";
import { awakeMs } from "../../os/awake-clock.ts";
import { withTimeout } from "../../os/deadline.ts";
import type { ChildMessage } from "../../process/child-side.ts";
import type { MessageSocket } from "../../process/message-socket.ts";
import type { FromConnector, ToConnector } from "./messages.ts";

const MAX_BUFFERED_LINES = 200;
const ANSWER_TIMEOUT_MS = 3_000;

export type AgentSocket = MessageSocket<ToConnector, FromConnector | ChildMessage>;

export class AgentLink {
  onMessage: (message: ToConnector) => void = () => {};
  #agent: AgentSocket | null = null;
  #disconnectedMs = 0;
  readonly #bufferedLines: ChildMessage[] = [];
  readonly #questions = new Map<number, (state: SessionAnswer) => void>();
  #lastId = 0;

  /** How long no agent has been connected, or null if one is connected. */
  get absentMs(): number | null {
    return this.#agent ? null : awakeMs() - this.#disconnectedMs;
  }

  /** Replaces the current agent. Unread messages from the previous agent are discarded. */
  attach(agent: AgentSocket): void {
    this.#agent?.socket.destroy();
    this.#agent = agent;
    agent.onMessage = (message) =>
      message.kind === "session" ? this.#questions.get(message.id)?.(message.state) : this.onMessage(message);
    agent.socket.once("close", () => {
      if (this.#agent === agent) [this.#agent, this.#disconnectedMs] = [null, awakeMs()];
    });
    for (const line of this.#bufferedLines.splice(0)) agent.send(line);
  }

  readonly send = (message: FromConnector | ChildMessage): void => {
    if (this.#agent) this.#agent.send(message);
    else if (message.kind === "log" && this.#bufferedLines.length < MAX_BUFFERED_LINES)
      this.#bufferedLines.push(message);
  };

  readonly inspectSession: InspectSession = (member, question) =>
    this.#ask((id) => ({ kind: "session", id, member, question }));

  readonly refreshKey = (member: string): Promise<unknown> => this.#ask((id) => ({ kind: "key", id, member }));

  async #ask(build: (id: number) => FromConnector): Promise<SessionAnswer> {
    if (!this.#agent) return undefined;
    const id = ++this.#lastId;
    const answer = new Promise<SessionAnswer>((resolve) => this.#questions.set(id, resolve));
    this.send(build(id));
    return withTimeout(answer, ANSWER_TIMEOUT_MS, "the agent").finally(() => this.#questions.delete(id));
  }

  /**
   * Whether the agent is still running. This is tested with a write, because the kernel knows that the agent has exited
   * before this process reads the EOF.
   */
  isAlive(): Promise<boolean> {
    const socket = this.#agent?.socket;
    return new Promise((resolve) => (socket ? socket.write(" ", (error) => resolve(!error)) : resolve(false)));
  }
}
