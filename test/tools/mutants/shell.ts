/** The planted faults in the order in which an agent stores, acts and polls. */
import type { Fault } from "./fault.ts";

const SHELL = "shared/core/shell/shell.ts";

export const SHELL_FAULTS: readonly Fault[] = [
  {
    id: "done-though-not-stored",
    rule: "ID-5",
    what: "a step that could not be stored is carried out all the same",
    file: SHELL,
    search: "if (isStored || !next.fsync) this.#applyStep(next);",
    replace: "if (isStored || this !== null) this.#applyStep(next);",
  },
  {
    id: "promised-though-not-stored",
    rule: "ALONE-4",
    what: "a promise that could not be stored is given all the same",
    file: SHELL,
    search: "then(this.#promiseResponse);",
    replace: "then(this.#promiseResponse ?? {});",
  },
  {
    id: "end-of-task-lost",
    rule: "ID-5",
    what: "the end of a task that could not be stored is not handed in again",
    file: SHELL,
    search: 'if (event.kind === "finished") after(',
    replace: 'if (event.kind === "tick") after(',
  },
  {
    id: "task-ends-unobserved",
    rule: "PROOF-2",
    what: "the machine judges the end of a task by an older observation",
    file: SHELL,
    search: "this.#observations.observe(() => this.handle({",
    replace: "[0].forEach(() => this.handle({",
  },
  {
    id: "deadline-unwatched",
    rule: "LEASE-1",
    what: "nobody looks at the time when a lease ends",
    file: SHELL,
    search: "if (waitMs !== null) this.#cancelDeadline",
    replace: "if (waitMs === -1) this.#cancelDeadline",
  },
  {
    id: "opened-without-its-door",
    rule: "KERNEL-3",
    what: "a server is opened though the kernel has refused its firewall",
    file: SHELL,
    search: 'respond(!firewall.ok ? { ...firewall, code: "no-door" } : isSuperseded',
    replace: "respond(isSuperseded",
  },
  {
    id: "opened-behind-a-fence",
    rule: "OPEN-7",
    what: "an opening that waited for its firewall continues after a fence has begun",
    file: SHELL,
    search: 'const isSuperseded = phase.kind !== "opening" || phase.running.id !== task.id;',
    replace: "const isSuperseded = phase === null;",
  },
  {
    id: "overtaken-rule-counts",
    rule: "KERNEL-3",
    what: "an opening fails when the extension of its lease overtakes the request for its firewall",
    file: "shared/core/shell/firewall-requests.ts",
    search: "isNewest || (outcome.ok && id >= fromId)",
    replace: "isNewest || id >= fromId",
  },
  {
    id: "lease-from-its-reply",
    rule: "POLL-1",
    what: "a lease counts from the reply that brought it",
    file: "shared/core/shell/polls.ts",
    search: "clocks: this.#ports.clocks(), sent, reply",
    replace: "clocks: this.#ports.clocks(), sent: this.#ports.clocks(), reply",
  },
];
