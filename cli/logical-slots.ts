/** What the console says before a command that may move the primary to a member without its logical replication slots. */
import type { Status } from "#shared/protocol/api.ts";
import type { CommandRequest } from "./client.ts";
import { plain } from "./render/text.ts";

export function maySwitch(command: CommandRequest): boolean {
  return (
    command.command === "switch" || command.command === "restart" || ("restart" in command && command.restart === true)
  );
}

/** Null if the target has them all. Without a target, any ONLINE replica may be chosen. */
export function slotWarning({ primary, datasources }: Status, target: string | undefined): string | null {
  const slots = datasources.find(({ member }) => member === primary)?.logicalSlots ?? [];
  const lines = datasources
    .filter(({ member, state }) => (target === undefined ? state === "online" : member === target))
    .flatMap(({ member, logicalSlots: copies = slots }) => {
      const missing = slots.filter((slot) => !copies.includes(slot));
      return missing.length === 0 ? [] : `  ${plain(`${member} lacks ${missing.join(", ")}`)}`;
    });
  if (lines.length === 0) return null;
  return [
    "WARNING: A switch loses the logical replication slots that the new primary lacks:",
    ...lines,
    "Their consumers would miss changes, and must copy their tables again. `validate` says how to keep a slot.",
  ].join("\n");
}
