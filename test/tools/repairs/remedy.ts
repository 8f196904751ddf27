/** Finds what there is to type in a problem's remedy. It knows nothing about the problem but its text and its commands. */
import type { Status } from "#shared/protocol/api.ts";

export type ProblemLine = NonNullable<Status["problems"]>[number];

export type Step =
  | { kind: "console"; line: string }
  | { kind: "sql"; member: string; statements: string[] }
  | { kind: "agent-setting"; member: string; key: string; value: string }
  | { kind: "restart-agent"; member: string }
  | { kind: "signal"; member: string; signal: NodeJS.Signals; pid: number };

const SQL = /^(?:alter|change|flush|kill|purge|reset|select|set|start|stop) /i;
/** A word in capitals that the operator would have to replace. */
const PLACEHOLDER = /\b(?:MEMBER|FILE|NEWEST|ACCOUNT)\b/;
const KILL = /^kill -([A-Z]+) (\d+)$/;
const FORCE = /--force|--accept-loss/;
/** They only show something, or repair nothing. */
const NO_REPAIR = /^(?:why|config diff|events|cancel|incidents)\b| acknowledge$/;
const AGENT_SETTING = /(\w+) = (?:"\w+" or )*"(\w+)" in \S*agent\.toml/;

/** The steps of the first sentence that has any. Later sentences offer alternatives. */
export function parseRemedy(problem: ProblemLine, { mayForce }: { mayForce: boolean }): Step[] {
  for (const sentence of problem.remedy.split(/(?<=\.) (?=[A-Z`])|; (?=to )/)) {
    const givesUpDurability = sentence.includes("continue unprotected");
    if (givesUpDurability || (FORCE.test(sentence) && !mayForce)) continue;
    const steps = parseSentence(sentence, problem);
    if (steps.length > 0) return steps;
  }
  return [];
}

function parseSentence(sentence: string, { member, commands = [] }: ProblemLine): Step[] {
  const host = /(?:`|agent\.toml) on (db\d)\b/.exec(sentence)?.[1] ?? member;
  const [, key, value] = AGENT_SETTING.exec(sentence) ?? [];
  const steps: Step[] = host && key && value ? [{ kind: "agent-setting", member: host, key, value }] : [];
  for (const [, before, text = ""] of sentence.matchAll(/( or (?:run )?)?`([^`]+)`/g)) {
    if (before !== undefined && steps.length > 0) continue;
    const [, signal, pid] = KILL.exec(text) ?? [];
    if (commands.includes(text)) {
      if (!NO_REPAIR.test(text)) steps.push({ kind: "console", line: text });
    } else if (host && text === "systemctl restart interrex-agent") steps.push({ kind: "restart-agent", member: host });
    else if (host && signal)
      steps.push({ kind: "signal", member: host, signal: `SIG${signal}` as NodeJS.Signals, pid: Number(pid) });
    else if (host && SQL.test(text) && !PLACEHOLDER.test(text)) {
      // `psql -c` sends its text whole, and ALTER SYSTEM fails unless it is alone. Statements in a row count as one command.
      const statements = text.includes("ALTER SYSTEM") ? [text] : text.split(/; */).filter(Boolean);
      const last = steps.at(-1);
      if (last?.kind === "sql") last.statements.push(...statements);
      else steps.push({ kind: "sql", member: host, statements });
    }
  }
  return steps;
}

export function formatProblem({ member, code, detail, remedy }: ProblemLine): string {
  return `${member ?? "-"} ${code}: ${detail} ${remedy}`.trim();
}
