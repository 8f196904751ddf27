/** A change of a dataservice's hosts: as it is asked for, and as it is logged. */
import type { ConnectorOrder } from "./messages.ts";
import type { HostName, MemberName, SiteName } from "./names.ts";

export type HostChange =
  | { kind: "add-member"; name: MemberName; priority: number; neverPrimary: boolean; site?: SiteName | undefined }
  /** `force`: also a former primary that may still accept writes. */
  | { kind: "remove-member"; name: MemberName; force?: boolean | undefined }
  /** Gives the name of a member or router to a new host. `force`: also of one that is still heard, or may accept writes. */
  | { kind: "replace-member"; name: HostName; force?: boolean | undefined }
  /** What is left out stays as it is. */
  | { kind: "set-member"; name: MemberName; priority?: number | undefined; neverPrimary?: boolean | undefined }
  | { kind: "add-router"; name: HostName; site?: SiteName | undefined }
  | { kind: "remove-router"; name: HostName }
  /** Null takes the hosts out of their sites. */
  | { kind: "set-site"; hosts: HostName[]; site: SiteName | null }
  /** Its last token is revoked. */
  | { kind: "bar-host"; name: HostName }
  /** For the connector of any host. */
  | { kind: "order-connector"; name: HostName; order: ConnectorOrder };

/** Asked for by `by`. */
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
