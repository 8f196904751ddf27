/** What an agent and its connector processes send each other. */
import type * as z from "zod";
import type { SessionMoves } from "#shared/domain/kept-sessions.ts";
import type { ConnectorOrders, ConnectorReport, Route } from "#shared/domain/messages.ts";
import type { zConnector } from "../../config/keys.ts";

export interface Start {
  kind: "start";
  /** Identifies the program and its configuration. */
  build: string;
  dataservice: string;
  keys: z.infer<typeof zConnector>;
  stateDirectory: string;
  files: ConnectorFiles;
  /** The connectors that run already. */
  siblings: number[];
  /** The descriptors of the sockets from systemd. */
  systemdSockets: number[];
}

/** The content of files that the connector's account may not read. Absent if one is not configured, or cannot be used. */
export interface ConnectorFiles {
  passwords?: string | undefined;
  serverCa?: string | undefined;
  identity?: { cert: string; key: string } | undefined;
}

/** The first message on a connection to a connector's socket says what that connection is for. */
export type Greeting = { kind: "agent" } | { kind: "sibling" } | { kind: "pass-ports"; host: string };

export type ToConnector =
  | Start
  | Greeting
  | { kind: "files"; build: string; files: ConnectorFiles }
  | { kind: "orders"; orders: ConnectorOrders; isWatched: boolean }
  /** The routes' deadlines count from `sentBootMs`, however late this is read. */
  | { kind: "routes"; seq: number; routes: readonly Route[]; sentBootMs: number }
  | { kind: "stop" };

export interface ConnectorStatus {
  build: string;
  /** Of the last routes from this agent that have taken effect. */
  seq: number;
  /** Whether a newer connector has its ports. */
  isDraining: boolean;
  /** Null until all are open. */
  ports: { port: number; readOnlyPort: number | null } | null;
  /** Why one is not, with the remedy. */
  listenError: string | null;
  report: ConnectorReport;
  moveTotals: Pick<SessionMoves, "moved" | "cut"> | null;
}

export type FromConnector =
  /** `hasNews`: a switch waits for this. */
  | { kind: "status"; status: ConnectorStatus; hasNews: boolean }
  /** A server has failed a client: a failover may be under way. */
  | { kind: "trouble" }
  | { kind: "drained" };
