/** The visitor's token. It is kept in the session storage, which ends with the tab, and is sent in a header only. */

const KEY = "interrex-token";

export interface Access {
  token: string;
  kind: "administrator" | "monitor" | "operator" | "viewer" | "agent";
  /** The dataservice of the token; null for the administrator's and the monitor's, which open all. */
  dataservice: string | null;
}

/** What the text of a token says about itself. Whether it is valid, only the coordinator knows. */
export function accessOf(token: string): Access {
  if (token.startsWith("rex_monitor_")) return { token, kind: "monitor", dataservice: null };
  const [, kind, dataservice] = /^rex_(operator|viewer|agent)_([a-z0-9.-]+)_/.exec(token) ?? [];
  if (kind === undefined || dataservice === undefined) return { token, kind: "administrator", dataservice: null };
  return { token, kind: kind as Access["kind"], dataservice };
}

export function mayCommand({ kind }: Access): boolean {
  return kind === "operator" || kind === "administrator";
}

export function keptAccess(): Access | null {
  const token = sessionStorage.getItem(KEY);
  return token === null ? null : accessOf(token);
}

export function keepAccess(access: Access): void {
  sessionStorage.setItem(KEY, access.token);
}

export function forgetAccess(): void {
  sessionStorage.removeItem(KEY);
}
