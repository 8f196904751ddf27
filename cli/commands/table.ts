/** The table of all commands, and their lookup by name. */
import { failure, type Failure } from "../failure.ts";
import type { CommandSpec } from "./command.ts";
import { CANCEL, FAILOVER, RECOVER, RESTART, SWITCH } from "./roles.ts";
import { CLUSTER } from "./cluster.ts";
import { CONFIG } from "./config.ts";
import { CREATE } from "./create.ts";
import { DATASOURCE } from "./datasource.ts";
import { DIAG } from "./diag.ts";
import { EVENTS } from "./events.ts";
import { EXIT, EXPERT } from "./session.ts";
import { helpCommand, type CommandContext } from "./help.ts";
import { LS } from "./ls.ts";
import { MEMBER } from "./member.ts";
import { MEMBERS, PING } from "./members.ts";
import { findClosestMatch } from "./operands.ts";
import { OPERATIONS } from "./operations.ts";
import { AGENT, COORDINATOR } from "./process.ts";
import { VALIDATE, WHY } from "./readiness.ts";
import { RESTORED, TAKEOVER } from "./coordinator.ts";
import { REPLICATOR } from "./replicator.ts";
import { DELETE, SERVICES, SHOW, USE } from "./services.ts";
import { ROUTER } from "./router.ts";
import { SET } from "./set.ts";
import { SETTINGS } from "./settings.ts";
import { TOKEN } from "./token.ts";
import { unsupportedCommandFailure, UNSUPPORTED_COMMANDS } from "./unsupported.ts";
import { UPGRADE } from "./upgrade.ts";
import { WATCH } from "./watch.ts";
import { WEBHOOK } from "./webhook.ts";
import { BACKUP, BACKUPS } from "./backups.ts";
import { SITE } from "./site.ts";
import { ROTATE } from "./rotate.ts";
import { ADOPT } from "./adopt.ts";
import { INCIDENTS } from "./incidents.ts";

/** The commands by group, in the order of the help text. */
const GROUPS: Record<string, CommandSpec[]> = {
  State: [LS, WHY, VALIDATE, WATCH, MEMBERS, PING, SHOW, SERVICES],
  History: [INCIDENTS, EVENTS, OPERATIONS, DIAG],
  "Roles and repair": [SWITCH, FAILOVER, RECOVER, DATASOURCE, REPLICATOR, RESTART, UPGRADE, CLUSTER, CANCEL],
  Backups: [BACKUP, BACKUPS],
  Configuration: [SET, SETTINGS, CONFIG, TOKEN, ROTATE, WEBHOOK],
  "Dataservices and hosts": [CREATE, ADOPT, DELETE, MEMBER, ROUTER, SITE, AGENT],
  "The coordinator": [COORDINATOR, TAKEOVER, RESTORED],
  "The console": [USE, EXPERT, helpCommand({ listCommands, findCommand, noSuchCommand }), EXIT],
};

export const COMMANDS: readonly CommandSpec[] = Object.entries(GROUPS).flatMap(([group, specs]) =>
  specs.map((spec) => Object.assign(spec, { group })),
);

export function listCommands(context: CommandContext): CommandSpec[] {
  return COMMANDS.filter((spec) => spec.availability === "anywhere" || spec.availability === context);
}

export function findCommand(typed: string, context: CommandContext): CommandSpec | null {
  const word = typed.toLowerCase();
  return listCommands(context).find((spec) => spec.name === word || spec.aliases.includes(word)) ?? null;
}

/** Builds the Failure for a name that is not a command in this context. */
export function noSuchCommand(typed: string, context: CommandContext): Failure {
  const word = typed.toLowerCase();
  const elsewhere = COMMANDS.find((spec) => spec.name === word || spec.aliases.includes(word));
  if (elsewhere) {
    const remedy =
      context === "session"
        ? `run it from the command line: rex ${word}`
        : `it works at the prompt and in scripts; on the command line, ${elsewhere === USE ? "--service names the dataservice" : "--yes answers the questions of other commands"}`;
    return failure("unknown-command", `'${word}' does not work here`, remedy);
  }
  const known = listCommands(context)
    .flatMap(({ name, aliases }) => [name, aliases])
    .flat();
  const suggestion = findClosestMatch(word, [...known, ...UNSUPPORTED_COMMANDS]);
  const remedy =
    suggestion === null ? "`help` lists the commands" : `did you mean '${suggestion}'? \`help\` lists the commands`;
  return unsupportedCommandFailure(word) ?? failure("unknown-command", `'${typed}' is not a command`, remedy);
}
