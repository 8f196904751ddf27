/** What an agent asks of the agents on other hosts. */
import type { Endpoint, Peer, ReaderQuestion, Reply, Route, Upstream } from "#shared/domain/messages.ts";
import type { AskPromises } from "#shared/core/shell/ports.ts";
import type { CopyRequest } from "../../engine/engine.ts";
import type { TailRequest } from "./tail.ts";

export interface PeerPort {
  readonly endpoint: Endpoint;
  /** Takes the peers' addresses from a reply. */
  learn: (reply: Reply) => void;
  /** The member that the newest route for writers named, in this process or an earlier one; null when none did. */
  readonly writers?: string | null;
  /** Sends a nudge to these hosts; returns before it has left. */
  nudge: (hosts: readonly string[]) => void;
  askPromises: AskPromises;
  /** The route that another member's agent proves for its own reign. */
  askRoute: (member: string) => Promise<Route | null>;
  /** Where another member's server may be read from, according to its own agent. */
  askReader: (member: string, question: ReaderQuestion) => Promise<Upstream | null>;
  /** Asks for a piece of a dead server's log; rejects when it is not available. */
  fetchTail: (peer: Peer, wanted: TailRequest, withinMs: number) => Promise<Buffer>;
  /** Has the agent of `member` send a copy of its server; rejects unless it arrives whole. */
  fetchCopy?: (member: string, request: CopyRequest) => Promise<void>;
}
