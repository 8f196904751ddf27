/**
 * Compares a member's profile (its server configuration) with the primary's, and rates how much each difference
 * matters. Spec: ALIKE-2
 */
import { NOT_LOWER_ON_STANDBYS } from "./engines.ts";
import { settingKind } from "./host-settings.ts";
import { type LoginRule, formatLoginRule, findRejectedLogins } from "./login-rules.ts";
import type { MemberName } from "./names.ts";
import type { EngineName } from "./position.ts";
import { HASH_PREFIX } from "./server-profile.ts";
import type { ServerProfile } from "./messages.ts";

/**
 * The effects of a difference, worst first.
 * - `logins`: as the primary, the member would reject logins that the current primary accepts.
 * - `results`: statements or logins may have different results on the member.
 * - `minor`: the difference affects only speed or logging, or follows from the server's version.
 */
export const DIFFERENCE_EFFECTS = ["logins", "results", "minor"] as const;
export type DifferenceEffect = (typeof DIFFERENCE_EFFECTS)[number];

export interface Difference {
  /** The name to put in `allowed_differences` to allow this difference. */
  name: string;
  effect: DifferenceEffect;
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
/** The value of an extension has this in it if the host's package lacks the version that a database has installed. */
export const LACKS_INSTALLED = ", which lacks the installed ";

/** Whether a database uses an extension whose files the primary has, and the member has not. */
export function lacksExtension({ onPrimary, onMember }: Pick<Difference, "onPrimary" | "onMember">): boolean {
  const [own, lacked] = (onMember ?? "").split(LACKS_INSTALLED);
  const [primaryOwn, primaryLacked] = (onPrimary ?? "").split(LACKS_INSTALLED);
  // An installed version can be older than both packages, as after a major upgrade.
  return lacked !== undefined && own !== primaryOwn && (primaryLacked === undefined || own === "none");
}

interface ProfilePair {
  engine: EngineName;
  primary: ServerProfile;
  member: ServerProfile;
}

/** Caches comparisons, because a failover compares profiles at every poll and they rarely change. */
const comparisonCache = new WeakMap<ServerProfile, WeakMap<ServerProfile, readonly Difference[]>>();

export function compareProfiles(pair: ProfilePair): readonly Difference[] {
  const { primary, member } = pair;
  const known = comparisonCache.get(primary) ?? new WeakMap<ServerProfile, readonly Difference[]>();
  const differences = known.get(member) ?? [...compareLoginRules(pair), ...compareValues(pair)];
  comparisonCache.set(primary, known.set(member, differences));
  return differences;
}

export function sortWorstFirst<T extends Difference>(differences: readonly T[]): T[] {
  return differences.toSorted((a, b) => DIFFERENCE_EFFECTS.indexOf(a.effect) - DIFFERENCE_EFFECTS.indexOf(b.effect));
}

export function getProfileValue({ values }: ServerProfile, name: string): string | null {
  return Object.hasOwn(values, name) ? (values[name] ?? null) : null;
}

function compareValues(pair: ProfilePair): Difference[] {
  const names = new Set([...Object.keys(pair.primary.values), ...Object.keys(pair.member.values)]);
  return [...names].toSorted().flatMap((name): Difference[] => {
    const [primaryValue, memberValue] = [getProfileValue(pair.primary, name), getProfileValue(pair.member, name)];
    const effect = primaryValue === memberValue ? null : rateDifference(pair, name, primaryValue, memberValue);
    if (effect === null) return [];
    if (!name.startsWith("ident:")) return [{ name, effect, ...formatValues(primaryValue, memberValue) }];
    const line = name.slice("ident:".length);
    return [
      {
        name: IDENT,
        effect,
        onPrimary: primaryValue === null ? null : line,
        onMember: memberValue === null ? null : line,
      },
    ];
  });
}

/** Rates a pair of differing values. Returns null if the difference is to be ignored. Spec: ALIKE-2 */
function rateDifference(
  pair: ProfilePair,
  name: string,
  primaryValue: string | null,
  memberValue: string | null,
): DifferenceEffect | null {
  const { engine, primary, member } = pair;
  const isDefault =
    primary.version !== member.version && ![primary, member].some(({ chosen }) => chosen.includes(name));
  const isOnBoth = primaryValue !== null && memberValue !== null;
  switch (name === HBA ? HBA : (/^\w+(?=:)/.exec(name)?.[0] ?? "setting")) {
    // This entry is not a setting. Its value says why the rules in effect may differ from those in pg_hba.conf.
    case HBA:
      return memberValue === null ? "results" : "logins";
    case "ident":
      if (!isMapped(memberValue === null ? primary : member, name)) return "minor";
      return memberValue === null ? "logins" : "results";
    case "collation":
      // A new database may not have reached the replica yet.
      if (!isOnBoth) return null;
      return memberValue === NO_LOCALE ? "logins" : "results";
    case "library":
      return "minor";
    case "extension":
      if (lacksExtension({ onPrimary: primaryValue, onMember: memberValue })) return "results";
      return memberValue === null ? "results" : "minor";
    case "plugin":
    case "component":
      if (memberValue === null && primary.needed.includes(name)) return "logins";
      return isDefault ? null : "results";
    default:
      // One server does not have the variable, because its version or plugins differ. That is ignored, except for a
      // name with a dot on PostgreSQL, which accepts such settings without knowing them.
      if (!isOnBoth) return engine === "postgres" && name.includes(".") ? defaultEffect(engine, name) : null;
      if (LOGIN_REJECTING_SETTINGS.get(name)?.(primaryValue, memberValue) === true) return "logins";
      if (engine === "postgres" && NOT_LOWER_ON_STANDBYS.includes(name) && +memberValue < +primaryValue)
        return "results";
      return isDefault ? "minor" : defaultEffect(engine, name);
  }
}

function defaultEffect(engine: EngineName, name: string): DifferenceEffect {
  return settingKind(engine, name) === "size" ? "minor" : "results";
}

/** Whether any non-local rule of pg_hba.conf uses the map that this line of pg_ident.conf belongs to. */
function isMapped({ rules }: ServerProfile, name: string): boolean {
  const map = `map=${name.slice("ident:".length).split(" ")[0]}`;
  return rules.some(({ type, options }) => type !== "local" && options.includes(map));
}

type RejectsLogins = (onPrimary: string, onMember: string) => boolean;

const isOn: RejectsLogins = (_, value) => /^on$/i.test(value);
const isOff: RejectsLogins = (_, value) => /^(?:off|no|disabled|)$/i.test(value);
const isMissingItem: RejectsLogins = (primaryValue, memberValue) =>
  splitList(primaryValue).some((item) => !splitList(memberValue).includes(item));

/**
 * The settings that can make the member reject clients that the primary accepts, each with a test of the two values.
 */
const LOGIN_REJECTING_SETTINGS: ReadonlyMap<string, RejectsLogins> = new Map<string, RejectsLogins>([
  ["ssl", isOff],
  ["ssl_ca_file", isOff],
  ["ssl_min_protocol_version", (primaryValue, memberValue) => memberValue > primaryValue],
  ["db_user_namespace", () => true],
  ["require_secure_transport", isOn],
  ["skip_networking", isOn],
  ["skip_name_resolve", isOn],
  ["tls_version", isMissingItem],
  ["proxy_protocol_networks", isMissingItem],
  [
    "max_user_connections",
    (primaryValue, memberValue) => memberValue !== "0" && (primaryValue === "0" || +memberValue < +primaryValue),
  ],
]);

function splitList(list: string): string[] {
  return list.split(",").flatMap((item) => item.trim() || []);
}

const MAX_SHOWN = 100;

/**
 * Prepares two values for display. Hashes are hidden, and long lists such as `optimizer_switch` are reduced to the
 * items that differ.
 */
function formatValues(
  primaryValue: string | null,
  memberValue: string | null,
): Pick<Difference, "onPrimary" | "onMember"> {
  const isLong = [primaryValue, memberValue].some((value) => value !== null && value.length > MAX_SHOWN);
  const text = (value: string | null, other: string | null): string | null => {
    if (value === null) return null;
    if (value.startsWith(HASH_PREFIX)) return "(hidden)";
    const all = splitList(value);
    const differing = all.filter((item) => !splitList(other ?? "").includes(item));
    return isLong && differing.length < all.length ? [...differing, "..."].join(",") : value;
  };
  return { onPrimary: text(primaryValue, memberValue), onMember: text(memberValue, primaryValue) };
}

function compareLoginRules({ primary, member }: ProfilePair): Difference[] {
  const difference = (
    effect: DifferenceEffect,
    primaryRule: LoginRule | null,
    memberRule: LoginRule | null,
  ): Difference => {
    const text = (rule: LoginRule | null) =>
      rule && formatLoginRule(rule).replaceAll(new RegExp(`${HASH_PREFIX}\\w+`, "g"), "(hidden)");
    return { name: HBA, effect, onPrimary: text(primaryRule), onMember: text(memberRule) };
  };
  const [primaryRules, memberRules] = [primary.rules, member.rules];
  if (JSON.stringify(primaryRules) === JSON.stringify(memberRules)) return [];
  const lost = findRejectedLogins(primaryRules, memberRules, getProfileValue(primary, "ssl") === "on");
  const gained = findRejectedLogins(memberRules, primaryRules, getProfileValue(member, "ssl") === "on").filter(
    ({ admitting, instead }) => !lost.some((each) => each.admitting === instead && each.instead === admitting),
  );
  return [
    ...lost.map(({ admitting, instead }) => difference("logins", admitting, instead)),
    ...gained.map(({ admitting, instead }) => difference("results", instead, admitting)),
    ...findExtraNonClientRules(primaryRules, memberRules).map((rule) => difference("minor", rule, null)),
    ...findExtraNonClientRules(memberRules, primaryRules).map((rule) => difference("minor", null, rule)),
  ];
}

/**
 * Lists the rules for the Unix socket and for replication that only the first list has. They never apply to a
 * connector's clients.
 */
function findExtraNonClientRules(rules: readonly LoginRule[], others: readonly LoginRule[]): LoginRule[] {
  const known = new Set(others.map(formatLoginRule));
  return rules.filter(
    (rule) => (rule.type === "local" || rule.databases.includes("replication")) && !known.has(formatLoginRule(rule)),
  );
}

/** Builds an entry of the setting `allowed_differences`. */
export function buildAllowance(name: string, member: MemberName | null): string {
  return member === null ? name : `${name}@${member}`;
}

/**
 * Whether `allowed_differences` (`allowed`) permits a difference in `name`. `members` are the two members being
 * compared. An entry for either of them counts, so it still applies while that member is the primary.
 */
export function isDifferenceAllowed(allowed: readonly string[], name: string, members: readonly MemberName[]): boolean {
  const entries = new Set([null, ...members].map((member) => buildAllowance(name, member).toLowerCase()));
  return allowed.some((entry) => entries.has(entry.toLowerCase()));
}

/** `timezone: 'UTC' on db2, 'Europe/Berlin' on db1` */
export function formatDifference(
  { name, onPrimary, onMember }: Difference,
  { primary, member }: { primary: MemberName; member: MemberName },
): string {
  const quote = (value: string | null) => (value === null ? "none" : `'${value}'`);
  return `${name}: ${quote(onMember)} on ${member}, ${quote(onPrimary)} on ${primary}`;
}
