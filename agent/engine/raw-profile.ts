/**
 * The configuration that a server reports, still including its secrets. `agent/member/profile.ts` turns it into a
 * `ServerProfile`.
 */
import type { EngineName } from "#shared/domain/position.ts";
import type { IndexCollation, ServerProfile } from "#shared/domain/messages.ts";

export interface RawProfile extends Omit<ServerProfile, "key" | "values"> {
  engine: EngineName;
  values: ReadonlyMap<string, string>;
  sessions?: number;
  collations?: IndexCollation[];
}
