/** Changes to a dataservice's hosts: the requests, and the events that record them. */
import type { ConnectorOrder } from "./messages.ts";
import type { HostName, MemberName, SiteName } from "./names.ts";

export type HostChange =
  | { kind: "add-member"; name: MemberName; priority: number; neverPrimary: boolean; site?: SiteName | undefined }
  /** With `force`, this also removes a former primary that may still accept writes. */
  | { kind: "remove-member"; name: MemberName; force?: boolean | undefined }
  /**
   * Gives the name of a member or router to a new host. With `force`, the old host may still be reporting, or may still
   * accept writes.
   */
  | { kind: "replace-member"; name: HostName; force?: boolean | undefined }
  /** Omitted fields keep their values. */
  | { kind: "set-member"; name: MemberName; priority?: number | undefined; neverPrimary?: boolean | undefined }
  | { kind: "add-router"; name: HostName; site?: SiteName | undefined }
  | { kind: "remove-router"; name: HostName }
  /** A `site` of null removes the hosts from their sites. */
  | { kind: "set-site"; hosts: HostName[]; site: SiteName | null }
  /** The host's last token was revoked. */
  | { kind: "bar-host"; name: HostName }
  /** Applies to the connector of a member or of a router host. */
  | { kind: "order-connector"; name: HostName; order: ConnectorOrder };

/** The request as an input of the state machine. `by` names who made it. */
export interface HostsEvent {
  kind: "hosts";
  at: number;
  wallMs: number;
  change: HostChange;
  by: string;
}

export type HostChanged =
  | { kind: "member-added" | "member-changed"; member: MemberName; priority: number; neverPrimary: boolean; by: string }
  | { kind: "member-removed"; member: MemberName; by: string }
  | { kind: "router-added" | "router-removed" | "host-replaced"; host: HostName; by: string }
  | { kind: "site-changed"; hosts: HostName[]; site: SiteName | null; by: string }
  | { kind: "connector-ordered"; host: HostName; order: ConnectorOrder; by: string };
