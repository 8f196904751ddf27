/** The visitor's token. It is kept in the session storage, which ends with the tab, and is sent in a header only. */

const KEY = "interrex-token";

export interface Access {
  token: string;
  kind: "administrator" | "monitor" | "operator" | "viewer" | "agent";
  /**
   * The token's dataservice. It is null for the administrator's and the monitor's tokens, which cover all dataservices.
   */
  dataservice: string | null;
}

/** Reads the kind and the dataservice from a token's text. Only the coordinator can tell whether the token is valid. */
export function parseAccess(token: string): Access {
  if (token.startsWith("rex_monitor_")) return { token, kind: "monitor", dataservice: null };
  const [, kind, dataservice] = /^rex_(operator|viewer|agent)_([a-z0-9.-]+)_/.exec(token) ?? [];
  if (kind === undefined || dataservice === undefined) return { token, kind: "administrator", dataservice: null };
  return { token, kind: kind as Access["kind"], dataservice };
}

export function mayCommand({ kind }: Access): boolean {
  return kind === "operator" || kind === "administrator";
}

export function loadAccess(): Access | null {
  const token = sessionStorage.getItem(KEY);
  return token === null ? null : parseAccess(token);
}

export function saveAccess(access: Access): void {
  sessionStorage.setItem(KEY, access.token);
}

export function forgetAccess(): void {
  sessionStorage.removeItem(KEY);
}
