/**
 * The types and helpers for what Interrex requires of a host and its server. Each requirement is a row of a table.
 * Setup, `rex agent --check` and `validate` print the same rows, and the agent monitors those that are conditions
 * (`conditions.ts`).
 */
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { pluralize } from "#shared/domain/plural.ts";
import { isTimeout } from "../os/deadline.ts";

export interface CheckFinding {
  /** `fail` prevents a failover or stops the agent. `warning` makes a failover worse. */
  level: "ok" | "warning" | "fail";
  found: string;
  /** What the operator should do. */
  remedy?: string | undefined;
  /** The member, slot or setting concerned, if the requirement has one finding for each. */
  subject?: string;
  /** Set if a timeout is the only reason for this finding. */
  hasTimedOut?: true;
}

/** The static description of a requirement. docs/reference/requirements.md lists the codes. */
export interface RequirementInfo {
  /** A stable identifier. If the same defect is also reported as a problem in `rex ls`, both use this code. */
  code: string;
  /** The name of the line in `rex agent --check`, if it is not the code. `*` stands for the finding's subject. */
  line?: string;
  /** A second name that programs rely on. `--json` repeats the line under it. */
  alias?: string;
  /** What must hold, as a sentence. For a condition, the manual and `rex agent --check` show it. */
  must: string;
  /**
   * `meets`: setup fulfils the requirement itself, so it does not demand it. `stops`: setup refuses to take over a
   * server that fails it.
   */
  setup?: "meets" | "stops";
  /**
   * The codes of problems that already explain why the requirement is not met. If this member or the finding's subject
   * has such a problem, `validate` prints the problem instead of this finding.
   */
  sameAs?: readonly (ProblemCode | "streaming-from")[];
  /** Like `sameAs`, but only for warnings. */
  warningSameAs?: readonly ProblemCode[];
}

export interface Requirement<Facts> extends RequirementInfo {
  /** Returns an empty list, and so prints no line, if the requirement does not apply to this host. */
  evaluate(facts: Facts): CheckFindings | Promise<CheckFindings>;
}

type CheckFindings = CheckFinding | readonly CheckFinding[];

/** One line of `rex agent --check`: a finding, together with the requirement that it is about. */
export interface EngineCheck extends CheckFinding, Pick<RequirementInfo, "code" | "alias" | "setup" | "sameAs"> {
  /** The name of the line, for people. */
  name: string;
  /** False if the level is `fail`. */
  ok: boolean;
}

export function passing(found: string): CheckFinding {
  return { level: "ok", found };
}

export function warning(found: string, remedy?: string): CheckFinding {
  return { level: "warning", found, remedy };
}

export function failing(found: string, remedy?: string): CheckFinding {
  return { level: "fail", found, remedy };
}

/** For a server that timed out, which says nothing about whether the account works. */
export const SERVER_TIMED_OUT = {
  found: "the connection timed out",
  remedy: "check again; if it stays so, see whether the server is overloaded, or hangs",
} as const;

/** For a program that timed out. On a busy host, that says nothing about the requirement. */
export function timedOut(command: string): CheckFinding {
  return warning(`could not be checked: ${command} timed out`);
}

/** Sets `hasTimedOut` on the finding if `error` is a timeout. */
export function causedBy(error: unknown, finding: CheckFinding): CheckFinding {
  return isTimeout(error) ? { ...finding, hasTimedOut: true } : finding;
}

export function withSubject(subject: string, finding: CheckFinding): CheckFinding {
  return { ...finding, subject };
}

export function getErrorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/**
 * Evaluates all requirements concurrently. If one throws, `onError` makes its finding, and the others are unaffected.
 */
export async function evaluateRequirements<Facts>(
  rows: readonly Requirement<Facts>[],
  facts: Facts,
  onError: (found: string) => CheckFinding = warning,
): Promise<EngineCheck[]> {
  const evaluated = rows.map(async (row) => {
    try {
      return [await row.evaluate(facts)].flat().map((finding) => toEngineCheck(row, finding));
    } catch (error) {
      return [toEngineCheck(row, causedBy(error, onError(`could not be checked: ${getErrorMessage(error)}`)))];
    }
  });
  return (await Promise.all(evaluated)).flat();
}

export function toEngineCheck(
  row: Omit<RequirementInfo, "must">,
  { level, found, remedy, subject, hasTimedOut }: CheckFinding,
): EngineCheck {
  const { code, line = code, alias, setup } = row;
  const sameAs = [...(row.sameAs ?? []), ...((level === "warning" && row.warningSameAs) || [])];
  return {
    code,
    name: line.replace("*", () => subject ?? "any"),
    ok: level !== "fail",
    found,
    ...(remedy !== undefined && { remedy }),
    level,
    ...(subject !== undefined && { subject }),
    ...(sameAs.length > 0 && { sameAs }),
    ...(alias !== undefined && { alias }),
    ...(setup && { setup }),
    ...(hasTimedOut && { hasTimedOut }),
  };
}

/** Joins the finding and its remedy, for output that has only one text for both. */
export function formatFinding({ found, remedy }: CheckFinding): string {
  return remedy === undefined ? found : `${found}: ${remedy}`;
}

/** A check as `rex agent --check --json` and `rex diag` print it: `detail` holds the finding and ends with the remedy. */
export type CheckJson = Omit<EngineCheck, "found"> & { detail: string };

export function checkToJson(check: EngineCheck): CheckJson {
  const { code, name, ok, found: _found, ...rest } = check;
  return { code, name, ok, detail: formatFinding(check), ...rest };
}

type ServerSettings = Readonly<Record<string, string>>;

/** A setting for which the server accepts values that would break a dataservice. */
export interface SettingLimit {
  name: string;
  /** Not called if the server has no such setting. */
  isBroken: (value: string, all: ServerSettings) => boolean;
  /** The consequence of such a value. */
  harm: string;
  /** A value that works. */
  wanted: string;
  /** Whether a line is printed even if the value is fine. */
  isShown?: boolean;
}

/** Turns a SettingLimit into a requirement. `remedy` describes how to change a setting on this engine. Spec: FOUND-5 */
export function toLimitRequirement(
  { name, isBroken, harm, wanted, isShown }: SettingLimit,
  remedy: (name: string, wanted: string, all: ServerSettings) => string,
): Requirement<{ settings: ServerSettings }> {
  return {
    code: name.replaceAll("_", "-"),
    line: name,
    must: `\`${name}\` has a value that works, such as \`${wanted}\`. Otherwise ${harm}`,
    evaluate({ settings, settings: { [name]: value } }) {
      if (value === undefined) return [];
      if (isBroken(value, settings)) return failing(`it is ${value}, so ${harm}`, remedy(name, wanted, settings));
      return isShown ? passing(value) : [];
    },
  };
}

/** Returns a test for a value below `minimum`. The value 0 passes, because it disables the limit or timeout. */
export function isBelow(minimum: number): SettingLimit["isBroken"] {
  return (value) => Number(value) !== 0 && Number(value) < minimum;
}

const DAY_MS = 86_400_000;

/** `harm` describes what happens when the certificate has expired. */
export function checkCertificateExpiry(validTo: string, harm: string, remedy: string, soonDays = 30): CheckFinding {
  const days = Math.floor((Date.parse(validTo) - Date.now()) / DAY_MS);
  if (days >= soonDays) return passing(`until ${validTo}`);
  return warning(`${days < 0 ? "has ended" : `ends in ${pluralize(days, "day")}`} (${validTo}): ${harm}`, remedy);
}

/** What is wrong, and what to do about it. */
export interface ProblemWithRemedy {
  found: string;
  remedy: string;
}
