import type { Status } from "#shared/protocol/api.ts";
import { usageFailure } from "../failure.ts";
import { requireDatasource, renderStatus, fetchStatus } from "../status.ts";
import { withProgress } from "../progress.ts";
import { renderStatusNotes, renderProblems, renderUnderWay } from "../render/problems.ts";
import { renderOldCoordinator, renderVersions } from "../render/versions.ts";
import { writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { parseName } from "./operands.ts";
import { showServices } from "./services.ts";

/** Shows the status screen, or one member's part of it. */
export const LS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "ls",
  operands: "[MEMBER]",
  summary: "show the dataservice, or one member: states, what is wrong, and what to run",
  details: [
    "Roles appear as master and slave, times in UTC. With --json: the status as the coordinator tells it.",
    "Problems are listed at the end, the most urgent first, each with its remedy. They go to standard error,",
    "as do the operation under way, with what it waits for, and the guarantee for commits if the durability is not async.",
    "Where a connector has keep_sessions, it also says there how many sessions a switch would cut, why, and the remedy.",
    "A last line there has the versions of coordinator and agents: on a terminal, with --long, and whenever they differ.",
  ],
  example: "ls db1",
  options: [{ flags: "-l, --long", summary: "show the versions also without a terminal" }],
  complete: (before, members) => (before.length === 0 ? members : []),
  run: async (call, session) => {
    const name = parseMember(call);
    const isAtRoot = session.state.service === null && session.settings().service === null;
    if (isAtRoot && name === null) return showServices(session);
    const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
    const shown = name === null ? status : filterToMember(status, name);
    if (session.json) return writeJson(session, shown);
    // At the prompt, an empty line separates the typed command from the status screen. Operators' transcripts show that
    // Tungsten's console does the same.
    session.screen.write((session.input === "prompt" ? "\n" : "") + renderStatus(shown, session, name !== null));
    const width = session.screen.width();
    session.screen.note(
      name === null
        ? renderStatusNotes(status, width)
        : renderUnderWay(status, width) + renderProblems(shown.problems, width),
    );
    session.screen.note(renderOldCoordinator(shown));
    session.screen.note(renderVersions(shown, session.screen.isNoteTerminal || call.options["long"] === true));
  },
};

function parseMember({ operands }: CommandCall): string | null {
  const [name, extra] = operands;
  if (extra !== undefined) throw usageFailure(`'${extra}' is not understood after 'ls ${name}'`, formatUsage(LS));
  return name === undefined ? null : parseName(name, "the member");
}

/** Returns the status without the other members and their problems. */
function filterToMember(status: Status, name: string): Status {
  const datasources = [requireDatasource(status, name)];
  const { problems, ...rest } = status;
  const own = problems.filter(({ member }) => member === name || member === null);
  return { ...rest, datasources, ...(own && { problems: own }) };
}
