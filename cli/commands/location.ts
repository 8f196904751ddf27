/** Parses `--location`, which tells Cloudflare in which region to start a dataservice's coordinator. */
import { type Create, zLocation } from "#shared/protocol/api.ts";
import { failure } from "../failure.ts";
import type { Session } from "../session.ts";
import type { CommandCall } from "./command.ts";
import { optionText } from "./operands.ts";

type Location = NonNullable<Create["location"]>;

export const LOCATIONS = zLocation.options;

/** Cloudflare accepts these location hints, but does not run Durable Objects in those regions. */
const UNSUPPORTED_LOCATIONS: Partial<Record<Location, string>> = {
  sam: "South America, but in eastern North America",
  afr: "Africa, but in a region nearby",
  me: "the Middle East, but in a region nearby",
};

export function parseLocation(
  call: CommandCall,
  { json, screen }: Pick<Session, "json" | "screen">,
): { location?: Location } {
  const text = optionText(call, "location");
  if (text === undefined) return {};
  const location = LOCATIONS.find((each) => each === text.trim().toLowerCase());
  if (!location) throw failure("usage", `--location is '${text}'`, `give one of ${LOCATIONS.join(", ")}`);
  const instead = UNSUPPORTED_LOCATIONS[location];
  if (instead !== undefined && !json)
    screen.note(`WARNING: --location ${location}: Cloudflare does not run the coordinator in ${instead}\n`);
  return { location };
}
