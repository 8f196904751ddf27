/** A step of a history on PostgreSQL. `#` in its texts stands for a number that no earlier history has used. */

/** A text is a simple query. The others are messages of the extended protocol, and a run of them ends with one Sync. */
export type Request =
  | string
  | { parse: string; as: string }
  | { execute: string; with: string[] }
  | { describe: string }
  | { close: string }
  /** A function by its OID, with arguments as text. */
  | { call: number; with: string[] };

export interface Step {
  send?: Request[];
  /** Run by a superuser in another session. */
  other?: string;
  /** The same, and its answer counts. */
  observe?: string;
  /** The session stays idle until the server ends it, or other sessions of its account come and go. */
  meets?: "idle timeout" | "connection limit";
  /** Like `other`, before the session logs in. Objects belong into the schema `own`, which is emptied afterwards. */
  before?: string;
  /** The same, after the session has ended. */
  undo?: string;
  /** Parameters of the startup packet. */
  login?: Record<string, string>;
  /** They read what the step has left. */
  probes?: Request[][];
  /** Custom settings that it may have set. */
  names?: string[];
  /**
   * A statement that the client describes after each step. After DDL the server parses a statement again at its next use, under the
   * settings of that moment, and a move is such a use.
   */
  uses?: string;
}

/** As drivers send a statement with parameters. */
export function bound(text: string, ...values: string[]): Request[] {
  return [
    { parse: text, as: "" },
    { execute: "", with: values },
  ];
}

export function quoted(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

export function show({ before, login, send, other, observe, meets }: Step): string {
  const requests = send?.map((request) => (typeof request === "string" ? request : JSON.stringify(request)));
  const parts = [
    before && `[before the login: ${before}]`,
    login && `[login: ${JSON.stringify(login)}]`,
    (other ?? observe) && `[another session: ${other ?? observe}]`,
    meets && `[${meets}]`,
    requests?.join(" | "),
  ];
  return parts.filter(Boolean).join(" ");
}
