/**
 * Compares a member's profile (its server configuration) with the primary's, and rates how much each difference
 * matters. Spec: ALIKE-2
 */
import { NOT_LOWER_ON_STANDBYS } from "./engines.ts";
import { settingKind } from "./host-settings.ts";
import { type LoginRule, ruleText, turnedAway } from "./login-rules.ts";
import type { MemberName } from "./names.ts";
import type { EngineName } from "./position.ts";
import { HASHED, type ServerProfile } from "./server-profile.ts";

/**
 * The effects of a difference, worst first.
 * - `logins`: as the primary, the member would reject logins that the current primary accepts.
 * - `results`: statements or logins may have different results on the member.
 * - `minor`: the difference affects only speed or logging, or follows from the server's version.
 */
export const EFFECTS = ["logins", "results", "minor"] as const;
export type Effect = (typeof EFFECTS)[number];

export interface Difference {
  /** The name to put in `allowed_differences` to allow this difference. */
  name: string;
  effect: Effect;
  /** The two values, for display. Null if that side has no such setting or rule. */
  onPrimary: string | null;
  onMember: string | null;
}

/**
 * The event that a switch logs if its target differs. `differences` holds the first few of `count`. `isUnsure` is set
 * if one of the profiles was not read again for this switch.
 */
export interface TargetDiffers {
  kind: "target-differs";
  member: MemberName;
  primary: MemberName;
  differences: Difference[];
  count: number;
  isUnsure: boolean;
}

const HBA = "pg_hba.conf";
const IDENT = "pg_ident.conf";
/** The value of a collation whose locale is not installed on the host. */
export const NO_LOCALE = "not installed";

interface Pair {
  engine: EngineName;
  primary: ServerProfile;
  member: ServerProfile;
}

/** Caches comparisons, because a failover compares profiles at every poll and they rarely change. */
const compared = new WeakMap<ServerProfile, WeakMap<ServerProfile, readonly Difference[]>>();

export function differencesOf(pair: Pair): readonly Difference[] {
  const { primary, member } = pair;
  const known = compared.get(primary) ?? new WeakMap<ServerProfile, readonly Difference[]>();
  const differences = known.get(member) ?? [...ofRules(pair), ...ofValues(pair)];
  compared.set(primary, known.set(member, differences));
  return differences;
}

export function worstFirst<T extends Difference>(differences: readonly T[]): T[] {
  return differences.toSorted((a, b) => EFFECTS.indexOf(a.effect) - EFFECTS.indexOf(b.effect));
}

export function valueIn({ values }: ServerProfile, name: string): string | null {
  return Object.hasOwn(values, name) ? (values[name] ?? null) : null;
}

function ofValues(pair: Pair): Difference[] {
  const names = new Set([...Object.keys(pair.primary.values), ...Object.keys(pair.member.values)]);
  return [...names].toSorted().flatMap((name): Difference[] => {
    const [first, second] = [valueIn(pair.primary, name), valueIn(pair.member, name)];
    const effect = first === second ? null : effectOf(pair, name, first, second);
    if (effect === null) return [];
    if (!name.startsWith("ident:")) return [{ name, effect, ...shown(first, second) }];
    const line = name.slice("ident:".length);
    return [{ name: IDENT, effect, onPrimary: first === null ? null : line, onMember: second === null ? null : line }];
  });
}

/** Rates a pair of differing values. Returns null if the difference is to be ignored. */
function effectOf(pair: Pair, name: string, first: string | null, second: string | null): Effect | null {
  const { engine, primary, member } = pair;
  const isDefault =
    primary.version !== member.version && ![primary, member].some(({ chosen }) => chosen.includes(name));
  const isOnBoth = first !== null && second !== null;
  switch (name === HBA ? HBA : (/^\w+(?=:)/.exec(name)?.[0] ?? "setting")) {
    // The value under this name says why the rules in effect may not be those in the file.
    case HBA:
      return second === null ? "results" : "logins";
    case "ident":
      if (!isMapped(second === null ? primary : member, name)) return "minor";
      return second === null ? "logins" : "results";
    case "collation":
      // A new database may not have reached the replica yet.
      if (!isOnBoth) return null;
      return second === NO_LOCALE ? "logins" : "results";
    case "library":
      return "minor";
    case "extension":
      return second === null ? "results" : "minor";
    case "plugin":
    case "component":
      if (second === null && primary.needed.includes(name)) return "logins";
      return isDefault ? null : "results";
    default:
      // One server does not have the variable, because its version or plugins differ. Only PostgreSQL accepts names
      // that it does not know (those with a dot).
      if (!isOnBoth) return engine === "postgres" && name.includes(".") ? usualEffect(engine, name) : null;
      if (TURNS_AWAY.get(name)?.(first, second) === true) return "logins";
      if (engine === "postgres" && NOT_LOWER_ON_STANDBYS.includes(name) && +second < +first) return "results";
      return isDefault ? "minor" : usualEffect(engine, name);
  }
}

function usualEffect(engine: EngineName, name: string): Effect {
  return settingKind(engine, name) === "size" ? "minor" : "results";
}

/** Whether any non-local rule of pg_hba.conf uses the map that this line of pg_ident.conf belongs to. */
function isMapped({ rules }: ServerProfile, name: string): boolean {
  const map = `map=${name.slice("ident:".length).split(" ")[0]}`;
  return rules.some(({ type, options }) => type !== "local" && options.includes(map));
}

type Test = (onPrimary: string, onMember: string) => boolean;

const isOn: Test = (_, value) => /^on$/i.test(value);
const isOff: Test = (_, value) => /^(?:off|no|disabled|)$/i.test(value);
const lacksItem: Test = (first, second) => itemsOf(first).some((item) => !itemsOf(second).includes(item));

/**
 * The settings that can make the member reject clients that the primary accepts, each with a test of the two values.
 */
const TURNS_AWAY: ReadonlyMap<string, Test> = new Map<string, Test>([
  ["ssl", isOff],
  ["ssl_ca_file", isOff],
  ["ssl_min_protocol_version", (first, second) => second > first],
  ["db_user_namespace", () => true],
  ["require_secure_transport", isOn],
  ["skip_networking", isOn],
  ["skip_name_resolve", isOn],
  ["tls_version", lacksItem],
  ["proxy_protocol_networks", lacksItem],
  ["max_user_connections", (first, second) => second !== "0" && (first === "0" || +second < +first)],
]);

function itemsOf(list: string): string[] {
  return list.split(",").flatMap((item) => item.trim() || []);
}

const MAX_SHOWN = 100;

/**
 * Prepares two values for display. Hashes are hidden, and long lists such as `optimizer_switch` are reduced to the
 * items that differ.
 */
function shown(first: string | null, second: string | null): Pick<Difference, "onPrimary" | "onMember"> {
  const isLong = [first, second].some((value) => value !== null && value.length > MAX_SHOWN);
  const text = (value: string | null, other: string | null): string | null => {
    if (value === null) return null;
    if (value.startsWith(HASHED)) return "(hidden)";
    const all = itemsOf(value);
    const own = all.filter((item) => !itemsOf(other ?? "").includes(item));
    return isLong && own.length < all.length ? [...own, "..."].join(",") : value;
  };
  return { onPrimary: text(first, second), onMember: text(second, first) };
}

function ofRules({ primary, member }: Pair): Difference[] {
  const difference = (effect: Effect, first: LoginRule | null, second: LoginRule | null): Difference => {
    const text = (rule: LoginRule | null) =>
      rule && ruleText(rule).replaceAll(new RegExp(`${HASHED}\\w+`, "g"), "(hidden)");
    return { name: HBA, effect, onPrimary: text(first), onMember: text(second) };
  };
  const [own, other] = [primary.rules, member.rules];
  if (JSON.stringify(own) === JSON.stringify(other)) return [];
  const lost = turnedAway(own, other, valueIn(primary, "ssl") === "on");
  const gained = turnedAway(other, own, valueIn(member, "ssl") === "on").filter(
    ({ admitting, instead }) => !lost.some((each) => each.admitting === instead && each.instead === admitting),
  );
  return [
    ...lost.map(({ admitting, instead }) => difference("logins", admitting, instead)),
    ...gained.map(({ admitting, instead }) => difference("results", instead, admitting)),
    ...besideClients(own, other).map((rule) => difference("minor", rule, null)),
    ...besideClients(other, own).map((rule) => difference("minor", null, rule)),
  ];
}

/**
 * Lists the rules for the Unix socket and for replication that only the first list has. They never apply to a
 * connector's clients.
 */
function besideClients(rules: readonly LoginRule[], others: readonly LoginRule[]): LoginRule[] {
  const known = new Set(others.map(ruleText));
  return rules.filter(
    (rule) => (rule.type === "local" || rule.databases.includes("replication")) && !known.has(ruleText(rule)),
  );
}

/** Builds an entry of the setting `allowed_differences`. */
export function allowanceOf(name: string, member: MemberName | null): string {
  return member === null ? name : `${name}@${member}`;
}

/**
 * `members` are the two members being compared. An allowance for either counts, so it still applies while that member
 * is the primary.
 */
export function isAllowed(allowed: readonly string[], name: string, members: readonly MemberName[]): boolean {
  const entries = new Set([null, ...members].map((member) => allowanceOf(name, member).toLowerCase()));
  return allowed.some((entry) => entries.has(entry.toLowerCase()));
}

/** `timezone: 'UTC' on db2, 'Europe/Berlin' on db1` */
export function differenceText(
  { name, onPrimary, onMember }: Difference,
  { primary, member }: { primary: MemberName; member: MemberName },
): string {
  const said = (value: string | null) => (value === null ? "none" : `'${value}'`);
  return `${name}: ${said(onMember)} on ${member}, ${said(onPrimary)} on ${primary}`;
}
