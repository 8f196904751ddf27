/** What an agent and its connector processes send each other. */
import type * as z from "zod";
import type { ConnectorOrders, ConnectorReport, MemberKey, Route, SessionMoves } from "#shared/domain/messages.ts";
import type { zConnector } from "../../config/keys.ts";
import type { SessionQuestion, SessionAnswer } from "../../engine/session-state.ts";

export interface ConnectorStart {
  kind: "start";
  /** Identifies the program and its configuration. */
  build: string;
  dataservice: string;
  keys: z.infer<typeof zConnector>;
  stateDirectory: string;
  files: ConnectorFiles;
  /** The pids of the connectors that are already running. */
  siblings: number[];
  /** The descriptors of the sockets from systemd. */
  systemdSockets: number[];
}

/**
 * The contents of files that the connector's account may not be allowed to read. An entry is absent if its file is not
 * configured or is unusable.
 */
export interface ConnectorFiles {
  passwords?: string | undefined;
  serverCa?: string | undefined;
  identity?: { cert: string; key: string } | undefined;
  serverKeys?: readonly MemberKey[] | undefined;
}

/** The first message on a connection to a connector's socket says what that connection is for. */
export type ConnectorGreeting = { kind: "agent" } | { kind: "sibling" } | { kind: "pass-ports"; host: string };

export type ToConnector =
  | ConnectorStart
  | ConnectorGreeting
  | { kind: "files"; build: string; files: ConnectorFiles }
  | { kind: "orders"; orders: ConnectorOrders; isWatched: boolean }
  /** The routes' validity counts from `sentBootMs`, however late this message is read. */
  | { kind: "routes"; seq: number; routes: readonly Route[]; sentBootMs: number }
  /** Without `state` the question has got no answer. */
  | { kind: "session"; id: number; state?: SessionAnswer }
  | { kind: "stop" };

export interface ConnectorStatus {
  build: string;
  /** The `seq` of the current agent's last routes message that has taken effect. */
  seq: number;
  /** Whether a newer connector has taken over the ports. */
  isDraining: boolean;
  /** Null until all ports are open. */
  ports: { port: number; readOnlyPort: number | null } | null;
  /** Why a port could not be opened, and how to fix that. */
  listenError: string | null;
  report: ConnectorReport;
  moveTotals: Pick<SessionMoves, "moved" | "cut"> | null;
}

export type FromConnector =
  /** `hasNews` is true if a switch is waiting for this status. */
  | { kind: "status"; status: ConnectorStatus; hasNews: boolean }
  /** A server has failed a client: a failover may be under way. */
  | { kind: "trouble" }
  | { kind: "session"; id: number; member: string; question: SessionQuestion }
  /** The member's server shows another key. The agent asks for it, sends `files`, and then answers with `session`. */
  | { kind: "key"; id: number; member: string }
  | { kind: "drained" };
