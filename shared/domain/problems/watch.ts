/** Problems of a watched dataservice, and what keeps it from being adopted. */
import { joinWithAnd, rex, defineRows, advise, withFullStop } from "./declare.ts";

const dataserviceRow = defineRows({ members: ["db1", "db2"] as readonly string[] });
const memberRow = defineRows({ member: "db2", said: "" });
const managerRow = defineRows({ member: "db2", name: "Patroni", said: "run `patronictl pause --wait`" });

/** Replaces every remedy that mentions a command which a watched dataservice refuses. */
export const WATCH_ONLY_REMEDY = "Interrex only watches: repair it as you do today.";
const remedy = () => WATCH_ONLY_REMEDY;

export const WATCH_PROBLEMS = {
  "watched-no-primary": dataserviceRow({
    detail: () => "No member is seen to accept writes.",
    remedy,
    severity: "critical",
    note: "`events --kind watch` says whom Interrex would have chosen.",
  }),
  "several-writable": dataserviceRow({
    detail: ({ members }) => `The servers of ${joinWithAnd(members)} accept writes at the same time.`,
    remedy: () => "Make all but one of them read-only. Interrex only watches, and fences nothing.",
    severity: "critical",
    note: "A split brain, or a replica of MariaDB or MySQL without `read_only`.",
  }),
  "watched-unreported": memberRow({
    detail: (facts) => `The agent of ${facts.member} has not reported yet.`,
    remedy: () => "Set it up with its join line: `rex agent setup --join`.",
    severity: "info",
    note: "`rex agent --check` there says why it does not report.",
  }),
  "watched-silent": memberRow({
    detail: (facts) => `The agent of ${facts.member} is not reporting, so the state of its server is unknown.`,
    remedy: () => "Check its host, and start its agent.",
    severity: "warning",
    note: "The server may run, and may accept writes.",
  }),
  "watched-server-down": memberRow(
    {
      detail: (facts) => `The server of ${facts.member} is ${facts.said}.`,
      remedy,
      severity: "warning",
      note: "Also while it starts, or does not answer its agent.",
    },
    { said: "stopped" },
  ),
  "watched-not-replicating": memberRow(
    {
      detail: (facts) => `${facts.member} does not replicate from the primary: ${facts.said}.`,
      remedy,
      severity: "warning",
      note: "Also if it has diverged, or makes no progress.",
    },
    { said: "it receives nothing" },
  ),
};

export const ADOPTION_PROBLEMS = {
  "other-manager": managerRow({
    detail: (facts) => `${facts.name || "Another manager"} can move the primary from ${facts.member}.`,
    remedy: ({ said }) => withFullStop(said === "" ? "Stop it, and keep it from starting again" : capitalize(said)),
    severity: "warning",
    note: "Two managers cause a split brain. It is a problem in `ls` only once the dataservice is not watched.",
  }),
  "manager-unseen": managerRow(
    {
      detail: (facts) => `Whether another manager acts on ${facts.member} cannot be seen from its host.`,
      remedy: () => advise`Stop every other manager, wherever it runs, and confirm that with ${rex("adopt --force")}.`,
      severity: "info",
      note: "orchestrator, MHA and MaxScale work from other hosts.",
    },
    { name: "", said: "" },
  ),
  "host-not-ready": memberRow(
    {
      detail: (facts) => `The host of ${facts.member} is not ready to be managed.`,
      remedy: ({ said }) => said,
      severity: "warning",
      note: "Its agent says what it lacks. It is a problem in `ls` only once the dataservice is not watched.",
    },
    { said: "Its agent was set up only to watch." },
  ),
  "replica-cascades": memberRow(
    {
      detail: (facts) => `${facts.member} replicates from ${facts.said}, which is not the primary.`,
      remedy: () => "Point it at the primary.",
      severity: "warning",
      note: "Interrex keeps every replica on the primary.",
    },
    { said: "db3" },
  ),
  "adoption-blocked": defineRows({ said: "its members' servers are not copies of one server" })({
    detail: ({ said }) => `The dataservice cannot be adopted: ${said}.`,
    severity: "warning",
    note: "What would block a bootstrap blocks an adoption too.",
  }),
};

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
