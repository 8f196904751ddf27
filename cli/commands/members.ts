import { fetchStatus } from "../status.ts";
import { withProgress } from "../progress.ts";
import { renderMember, renderPing } from "../render/lists.ts";
import { renderVersions } from "../render/versions.ts";
import { writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

export const MEMBERS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "members",
  summary: "list the members, whether their managers run, and where their servers are",
  details: [
    "The versions of their agents follow on standard error: on a terminal, with --long, and whenever they differ.",
  ],
  example: "members",
  options: [{ flags: "-l, --long", summary: "show the versions also without a terminal" }],
  run: async (call, session) => {
    expectNoOperands(call, MEMBERS);
    const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
    const { dataservice, datasources } = status;
    const members = datasources.map(({ member, manager, endpoint }) => ({ member, manager, endpoint }));
    if (session.json) return writeJson(session, { members });
    session.screen.write(members.map((each) => `${renderMember(each, dataservice)}\n`).join(""));
    session.screen.note(renderVersions(status, session.screen.isNoteTerminal || call.options["long"] === true));
  },
};

/** Shows which hosts report to the coordinator. */
export const PING: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "ping",
  summary: "show which hosts report to the coordinator",
  details: ["A host is ALIVE while its agent reports: a running host whose agent is stopped is not ALIVE."],
  example: "ping",
  run: async (call, session) => {
    expectNoOperands(call, PING);
    const { datasources } = await withProgress(session, "asking the coordinator", fetchStatus(session));
    const hosts = datasources.map(({ member, manager, endpoint }) => ({ member, manager, endpoint }));
    if (session.json)
      return writeJson(session, {
        hosts: hosts.map(({ member, manager, endpoint }) => ({
          host: member,
          address: endpoint?.host ?? null,
          isAlive: manager.state === "online",
        })),
      });
    session.screen.write(hosts.map((each) => `${renderPing(each)}\n`).join(""));
  },
};
