/** The list of problems, most urgent first, each with the command that fixes it. */
import { SEVERITIES } from "#shared/domain/problems/declare.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { ProblemLine } from "../losses.ts";
import { findAction, type PageAction } from "../actions.ts";
import { OrderButtons } from "./commands.tsx";

const AMOUNT = /(\b\d+ (?:byte|commit|(?:errant )?transaction)s?\b)/;

interface ProblemsProps {
  status: Status;
  /** Null for a visitor who may not send commands. */
  onAction: ((action: PageAction) => void) | null;
}

export function Problems({ status, onAction }: ProblemsProps) {
  const problems = status.problems.toSorted((a, b) => rank(a) - rank(b));
  if (problems.length === 0) return null;
  return (
    <section aria-labelledby="problems">
      <h2 id="problems">What is wrong</h2>
      <ol class="card problems">
        {problems.map((problem) => {
          const { code, member, remedy, commands = [] } = problem;
          const actions = commands.flatMap((command) => findAction(command, status) ?? []);
          return (
            <li key={`${code} ${member}`}>
              <div>
                {describe(problem)}
                <Remedy text={remedy} />
              </div>
              {code === "writes-lost" ? (
                <a href={`#${status.dataservice}/incidents`}>See which writes are in doubt</a>
              ) : null}
              {onAction ? (
                <OrderButtons orders={actions.filter((action) => !isFinal(action))} onAction={onAction} class="main" />
              ) : null}
              {onAction ? <OrderButtons orders={actions.filter(isFinal)} onAction={onAction} /> : null}
            </li>
          );
        })}
      </ol>
    </section>
  );
}

/** Acknowledging a loss lets its saved data be deleted, so that button comes last and does not stand out. */
const isFinal = ({ command }: PageAction): boolean => command.command === "datasource-acknowledge";
const rank = ({ severity }: ProblemLine): number => SEVERITIES.indexOf(severity ?? "info");
const isCritical = ({ severity }: ProblemLine): boolean => severity === "critical";

/**
 * The rebuild reports that follow a loss are collapsed, because they are long and would push the remedy off a phone's
 * screen.
 */
function describe({ code, severity, detail }: ProblemLine) {
  const label = severity ? <span class={`severity ${severity}`}>{severity}</span> : null;
  const end = code === "writes-lost" ? detail.indexOf(". ", detail.indexOf("the primary lacks")) + 1 : 0;
  if (end === 0) return <p>{[label, detail]}</p>;
  return (
    <details>
      <summary>{[label, detail.slice(0, end)]}</summary>
      {detail.slice(end)}
    </details>
  );
}

/** One line on the other tabs that links to the critical problems. */
export function CriticalLink({ status: { dataservice, problems } }: { status: Status }) {
  const { length } = problems.filter(isCritical);
  if (length === 0) return null;
  return (
    <a class="notice bad" href={`#${dataservice}/status`}>
      {length === 1 ? "1 critical problem" : `${length} critical problems`}: see what to do
    </a>
  );
}

export function Remedy({ text }: { text: string }) {
  if (text === "") return null;
  return (
    <p class="soft">
      <Sentence text={text} />
    </p>
  );
}

/**
 * Renders text in backticks as code. Amounts of lost data are bold, because they are easily missed among paths and
 * times.
 */
export function Sentence({ text }: { text: string }) {
  const bold = (part: string) => part.split(AMOUNT).map((piece, index) => (index % 2 === 1 ? <b>{piece}</b> : piece));
  return <>{text.split("`").flatMap((part, index) => (index % 2 === 1 ? <code>{part}</code> : bold(part)))}</>;
}
