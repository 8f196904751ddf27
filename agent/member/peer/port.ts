/** The requests that an agent can make of the agents on other hosts. */
import type { Endpoint, Peer, ReaderRequest, Reply, Route, Upstream } from "#shared/domain/messages.ts";
import type { AskPromises } from "#shared/core/shell/ports.ts";
import type { CopyRequest } from "../../engine/engine.ts";
import type { TailRequest } from "./tail.ts";

export interface PeerPort {
  readonly endpoint: Endpoint;
  /** Takes the peers' addresses from a reply. */
  learn: (reply: Reply) => void;
  /**
   * The primary, according to the newest read-write route that this process or an earlier one received. Null if no
   * route named one.
   */
  readonly writers?: string | null;
  /** Likewise the newest list of replicas. */
  readonly readers?: Route | undefined;
  /** Sends a nudge to these hosts, without waiting for it to be sent. */
  nudge: (hosts: readonly string[]) => void;
  askPromises: AskPromises;
  /**
   * Asks another member's agent for a read-write route to its own server. It gives one only if that server is the
   * primary.
   */
  askRoute: (member: string) => Promise<Route | null>;
  /** Asks another member's agent for the address at which its server may be read. */
  askReader: (member: string, question: ReaderRequest) => Promise<Upstream | null>;
  /** Fetches a piece of a dead server's log. Rejects if it is not available. */
  fetchTail: (peer: Peer, wanted: TailRequest, withinMs: number) => Promise<Buffer>;
  /** Fetches a copy of the server of `member` from its agent. Rejects unless the copy arrives completely. */
  fetchCopy?: (member: string, request: CopyRequest) => Promise<void>;
}
