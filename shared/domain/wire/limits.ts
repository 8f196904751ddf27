/** The limits and the lists of values in messages. They are apart from the schemas, so that using one loads no library. */

/** The guarantees of the specification that depend on a server's settings. */
export const GUARANTEES = ["G1", "G2", "G3", "G4", "G5", "G6", "G7"] as const;

/**
 * The limits of `ServerHealth` in a poll: the number of problems, repairs and names, and the length of a `detail` and
 * of a name in characters.
 */
export const MAX_HEALTH_REPORT = { count: 16, detail: 500, repairs: 4, names: 32, name: 100 } as const;

/** The maximum length of a command result's `value` and `detail` in a poll, in characters. */
export const MAX_RESULT_TEXT = { value: 200, detail: 2_000 } as const;

/** How many epochs in a row a primary can start without a coordinator. */
export const MAX_LOCAL_REIGNS = 10;

/** The maximum number of addresses in a poll's lists, and the maximum length of each text in characters. */
export const MAX_CLIENTS = { addresses: 50, text: 80 } as const;

/** The maximum number of listed transactions, and the maximum length of each text in characters. */
export const MAX_ERRANT = { listed: 8, gtid: 100, gtids: 400, statement: 120 } as const;

/** The maximum number of forecast entries in a poll. */
export const MAX_FORECAST_ENTRIES = 500;

/** The maximum number of transactions that a poll lists, and the maximum length of each text in characters. */
export const MAX_TRANSACTIONS = { named: 10, text: 80 } as const;

export const OUTAGE_CAUSES = ["server-died", "lease-lost", "agent-silent", "commits-wait"] as const;
export const MAX_JOURNAL_ENTRIES = 50;

export const BACKUP_TOOLS = ["pgbackrest", "mariadb-backup", "clone", "command"] as const;

export const MAX_ARCHIVE_REPORT = { windows: 8, detail: 1_000 } as const;

/**
 * The limits of a report: the number of results, and the length in characters of a name, of any other text, and of all
 * results as JSON.
 */
export const MAX_CHECK = { results: 50, name: 200, text: 1_000, json: 32_000 } as const;

/** The kinds of job that run one at a time in the whole dataservice, and of which the coordinator keeps a history. */
export const LISTED_JOB_KINDS = ["backup", "verify"] as const;
export const JOB_KINDS = ["check", "upgrade", ...LISTED_JOB_KINDS] as const;

/** The maximum length of each text in a `JobRun`, in characters. */
export const MAX_JOB_TEXT = { id: 128, label: 300, code: 64, detail: 1_000 } as const;

/** The maximum number of reported warnings, and the maximum length of each in characters. */
export const MAX_WARNINGS = { count: 6, text: 300 } as const;

/** The limits of a document and of a report, in entries and characters. `json` limits a whole document as JSON. */
export const MAX_CONFIG = {
  settings: 200,
  name: 128,
  value: 2_000,
  hbaLines: 500,
  hbaLine: 1_000,
  json: 32_000,
  code: 64,
  detail: 1_000,
  named: 20,
  by: 300,
} as const;

/**
 * The limits of a profile, in entries and characters. `json` limits a whole profile as JSON. `logins` limits the number
 * of combinations that all login rules expand to.
 */
export const MAX_PROFILE = {
  name: 200,
  value: 1_500,
  logins: 2_000,
  json: 160_000,
  failure: 300,
  collations: 8,
} as const;

export const MAX_SECRETS_WAIT_CHARS = 300;

/** A host that has missed more CA changes than this must join again. */
export const MAX_REPLACED_CAS = 200;

export const MAX_MEMBER_KEYS = 100;

/**
 * What an agent has found out about why its primary server exited. The report contains no text from a log, and so no
 * statement or row data.
 */
export const EXIT_SIGNS = ["oom-killer", "no-space", "io-error", "shutdown-request"] as const;
export type ExitSign = (typeof EXIT_SIGNS)[number];

/** The limits of `AgentKeys`: the number of keys, and the length of a name and of a value in characters. */
export const MAX_AGENT_KEYS = { count: 64, name: 64, value: 512 } as const;
export const STREAM_TAG = /^[0-9a-f]{6}$/;

/** The limits of `RebuildReport.losses` in a poll. The limit of `wallMs` keeps it within the range of a `Date`. */
export const MAX_REBUILD_REPORT = { losses: 8, paths: 6, pathChars: 512, wallMs: 2 ** 52 };

export const MAX_WATCH = { lacks: 8, text: 500, name: 64 } as const;

/** The processes of a host whose health the agent reports. The report is only displayed: no decision depends on it. */
export const PROCESS_NAMES = ["agent", "connector", "backup"] as const;
export const PROCESS_PROBLEMS = ["silent", "not-listening", "restarted", "fault"] as const;
