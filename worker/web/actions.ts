/** The commands that the status page offers as buttons, with their console form and a description of their effects. */
import { describeCutForecast } from "#shared/domain/cut-forecast.ts";
import type { Status, CommandRequest } from "#shared/protocol/api.ts";

export interface PageAction {
  /** The command as it is typed in the console. */
  commandLine: string;
  command: CommandRequest;
  /** The button's label. */
  label: string;
  /** What will happen, in sentences. */
  effects: string[];
  /** The operation that it cancels. */
  op?: number;
}

type Policy = Status["policy"];

/** Returns the action for a console command, or null if the page has no button for it, or if it would not work now. */
export function findAction(commandLine: string, status: Status): PageAction | null {
  if (!isAccepted(commandLine, status)) return null;
  const memberActions = status.datasources.flatMap(({ member }) => [
    switchTo(status, member),
    failoverTo(status, member),
    ...VERBS.map((verb) => buildDatasourceAction(member, verb, status)),
  ]);
  const siteActions = (status.sites ?? []).flatMap(({ name }) => [switchToSite(status, name), failoverToSite(name)]);
  const all = [
    ...siteActions,
    switchTo(status),
    failoverTo(status),
    recoverAll(status),
    ...POLICIES.map(setPolicy),
    ...memberActions,
  ];
  return all.find((action) => action.commandLine === commandLine) ?? null;
}

/**
 * Whether the coordinator lists this command as possible now. A coordinator that was downgraded while the page was open
 * sends no such list. All commands are then offered, and it still refuses invalid ones.
 */
function isAccepted(commandLine: string, { accepts }: Status): boolean {
  return accepts?.includes(commandLine) ?? true;
}

export function isStillOffered({ commandLine, op }: PageAction, status: Status): boolean {
  return isAccepted(commandLine, status) && (op === undefined || op === status.operation?.op);
}

/** Returns null if no running operation can be cancelled. */
export function buildCancelAction(status: Status): PageAction | null {
  const { operation } = status;
  if (!operation?.canCancel || !isAccepted("cancel", status)) return null;
  const effect =
    operation.kind === "switch"
      ? "The switch is undone, and the primary stays where it is."
      : "The operation ends. A member that it has not brought back stays out until it is recovered or provisioned.";
  const { op } = operation;
  return {
    commandLine: "cancel",
    command: { command: "cancel", op },
    label: `Cancel operation ${op}`,
    effects: [effect],
    op,
  };
}

const VERBS = ["recover", "online", "shun", "welcome", "acknowledge", "fail"] as const;

/** Lists the actions that are possible for one member now. */
export function listMemberActions(member: string, status: Status): PageAction[] {
  const datasource = status.datasources.find((each) => each.member === member);
  if (!datasource || !status.founded || member === status.primary || isPrimaryChanging(status)) return [];
  const listCommandLines = (): string[] => {
    switch (datasource.state) {
      case "online":
        // In MAINTENANCE a member whose server is stopped stays ONLINE.
        if (datasource.dataserver.state === "stopped") return [`datasource ${member} recover`];
        return [status.primary === null ? `failover to ${member}` : `switch to ${member}`, `datasource ${member} shun`];
      case "offline":
        return [`datasource ${member} online`, `datasource ${member} shun`];
      case "failed":
        return [`datasource ${member} recover`];
      case "shunned": {
        const isByHand = datasource.reason.kind === "manually-shunned";
        return [`datasource ${member} recover`, ...(isByHand ? [`datasource ${member} welcome`] : [])];
      }
    }
  };
  return listCommandLines().flatMap((each) => findAction(each, status) ?? []);
}

/**
 * Whether the primary is changing. The possible actions then change from moment to moment, so none are offered: nobody
 * should press a button that has just appeared.
 */
export function isPrimaryChanging({ operation }: Status): boolean {
  return operation?.kind === "switch" || operation?.kind === "failover";
}

/** Lists the actions that are possible for the whole dataservice now. */
export function listServiceActions(status: Status): PageAction[] {
  if (!status.founded || isPrimaryChanging(status)) return [];
  const isAnyOut = status.datasources.some(({ state }) => state === "failed" || state === "shunned");
  const passive = (status.sites ?? []).filter(({ isActive, members }) => !isActive && members.length > 0);
  const move = status.primary === null ? "failover" : "switch";
  const commandLines = [
    move,
    ...passive.map(({ name }) => `${move} to site ${name}`),
    ...(isAnyOut ? ["recover"] : []),
  ];
  return commandLines.flatMap((each) => findAction(each, status) ?? []);
}

export const POLICIES = ["automatic", "manual", "maintenance"] as const satisfies Policy[];

/** `targets` lists the members that may become the primary. It defaults to `to`, or to null, which means any member. */
function switchTo({ primary, routers }: Status, to?: string, targets = to === undefined ? null : [to]): PageAction {
  const cut = describeCutForecast(routers, (member) => targets?.includes(member) ?? true);
  const sessions = routers.some(({ keepsSessions }) => keepsSessions)
    ? "Connectors with keep_sessions move the sessions that can move. Others are ended once, and must connect again."
    : "Open sessions are ended once, so applications must connect again.";
  return {
    commandLine: to === undefined ? "switch" : `switch to ${to}`,
    command: { command: "switch", ...(to === undefined ? {} : { to }) },
    label: to === undefined ? "Move the primary" : `Make ${to} the primary`,
    effects: [
      `${to ?? "The replica with the most data"} becomes the primary, and ${primary ?? "the old one"} a replica. No write is lost.`,
      `Clients wait meanwhile, for a fraction of a second as a rule. ${sessions}`,
      ...cut.map(({ detail, remedy }) => `${detail} ${remedy.replaceAll("`", "")}`.trimEnd()),
      "If it cannot be done in time, everything stays as it is.",
    ],
  };
}

function switchToSite(status: Status, site: string): PageAction {
  const members = status.sites?.find(({ name }) => name === site)?.members ?? [];
  const { effects } = switchTo(status, `A replica in ${site}`, members);
  return {
    commandLine: `switch to site ${site}`,
    command: { command: "switch", site },
    label: `Move to site ${site}`,
    effects,
  };
}

function failoverToSite(site: string): PageAction {
  return {
    commandLine: `failover to site ${site}`,
    command: { command: "failover", site },
    label: `Fail over to site ${site}`,
    effects: [
      `The replica in ${site} with the most data becomes the primary.`,
      "If that could lose an acknowledged write, it is refused, and says how much. Only the console can accept a loss.",
    ],
  };
}

function failoverTo(status: Status, to?: string): PageAction {
  const old = status.datasources.find(({ role }) => role === "primary")?.member ?? "the last primary";
  return {
    commandLine: to === undefined ? "failover" : `failover to ${to}`,
    command: { command: "failover", ...(to === undefined ? {} : { to }) },
    label: to === undefined ? "Fail over" : `Make ${to} the primary`,
    effects: [
      `${to ?? "The replica with the most data"} becomes the primary in place of ${old}, which stays out until it is recovered.`,
      status.durability.mode === "sync"
        ? "Replication is synchronous: this is refused if that member may lack an acknowledged commit."
        : "Writes that no replica has received are lost. To lose none, bring the last primary back instead.",
    ],
  };
}

function recoverAll({ datasources, primary }: Status): PageAction {
  const out = datasources.filter(({ state }) => state === "failed" || state === "shunned").map(({ member }) => member);
  return {
    commandLine: "recover",
    command: { command: "recover" },
    label: "Recover all",
    effects: [`These come back, one after the other: ${out.join(", ")}.`, ...describeRecovery(primary)],
  };
}

function describeRecovery(primary: string | null): string[] {
  return [
    primary === null
      ? "The last primary is opened again."
      : `They replicate from ${primary}, and clients continue meanwhile.`,
    "A server that holds writes which the primary lacks is rebuilt, if its host allows that. Those writes are saved in a directory first.",
  ];
}

function buildDatasourceAction(member: string, verb: (typeof VERBS)[number], { primary, policy }: Status): PageAction {
  const commandLine = `datasource ${member} ${verb}`;
  switch (verb) {
    case "recover": {
      const [how = "", rebuilt = ""] = describeRecovery(primary);
      const effects = [`${member} comes back. ${how.replace("They replicate", "It replicates")}`, rebuilt];
      return { commandLine, command: { command: "datasource-recover", member }, label: `Recover ${member}`, effects };
    }
    case "online":
      return {
        commandLine,
        command: { command: "datasource-online", member },
        label: `Take ${member} in`,
        effects: [`${member} serves clients again, and can become the primary.`],
      };
    case "shun":
      return {
        commandLine,
        command: { command: "datasource-shun", member },
        label: `Shun ${member}`,
        effects: [
          `${member} stays out until an operator brings it back: it serves no clients of connectors, and cannot become the primary.`,
          "Its server continues replicating. One member fewer can take over if the primary fails.",
        ],
      };
    case "fail":
      return {
        commandLine,
        command: { command: "datasource-fail", member },
        label: `Mark ${member} as failed`,
        effects: [
          `If the server of ${member} still runs as the primary, it is stopped, and its sessions end.`,
          policy === "automatic"
            ? "Another member then takes over, if one can."
            : "Nobody can write until you fail over, which is offered next, or recover it.",
        ],
      };
    case "acknowledge":
      return {
        commandLine,
        command: { command: "datasource-acknowledge", member },
        label: "Acknowledge the loss",
        effects: [`The problem ends. Later automatic rebuilds of ${member} may delete the saved writes.`],
      };
    case "welcome":
      return {
        commandLine,
        command: { command: "datasource-welcome", member },
        label: `Welcome ${member}`,
        effects: [
          policy === "automatic"
            ? `${member} is OFFLINE at first, and comes back automatically when it replicates.`
            : `${member} is OFFLINE then. Take it in when it replicates.`,
        ],
      };
  }
}

function setPolicy(policy: Policy): PageAction {
  const effects: Record<Policy, string[]> = {
    automatic: ["When the primary fails, another member takes over automatically."],
    manual: ["When the primary fails, no member takes over until an operator starts a failover: clients wait."],
    maintenance: [
      "When the primary fails, no member takes over, and stopped servers are not restarted.",
      "You can stop and start servers and agents yourself. Set the policy back afterwards.",
    ],
  };
  return {
    commandLine: `set policy ${policy}`,
    command: { command: "set-policy", policy },
    label: `Set the policy to ${policy}`,
    effects: effects[policy],
  };
}
