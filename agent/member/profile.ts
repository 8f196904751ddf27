/**
 * Reads and reports the server's profile: its configuration, by which members are compared. It is read periodically,
 * and whenever the coordinator asks for it. Spec: ALIKE-1
 */
import { createHash, createHmac } from "node:crypto";
import { canHoldSecret } from "#shared/domain/host-settings.ts";
import type { Reply, ProfileReport, ServerProfile } from "#shared/domain/messages.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { HASH_PREFIX, PROFILE_TIMEOUT_MS } from "#shared/domain/server-profile.ts";
import type { RawProfile } from "../engine/raw-profile.ts";
import { MAX_PROFILE } from "#shared/domain/wire/limits.ts";
import { zServerProfile } from "#shared/domain/wire/configuration.ts";

/** Each read costs the server a login and a few milliseconds. */
const READ_EVERY_MS = 30_000;
/**
 * The wait before resending a profile whose poll got no reply. The profile may be too large for a proxy, and the lease
 * depends on polls that get through.
 */
const RESEND_AFTER_MS = 10_000;
const PLAIN_OPTION =
  /^(?:map|clientcert|clientname|include_realm|krb_realm|pamservice|ldap(?:server|port|scheme|tls))=/;

interface ProfileSource {
  readProfile: (deadlineMs: number) => Promise<RawProfile>;
}

export class ProfileWatch {
  readonly #engine: ProfileSource;
  readonly #onNews: () => void;
  #last: ProfileReport = { id: 0, digest: "" };
  #key = "";
  #readMs = -Infinity;
  #isReading = false;
  #isWanted = false;
  #sent = { digest: "", ms: -Infinity };

  /** `onNews` is called when there is a new result for the coordinator. */
  constructor(engine: ProfileSource, onNews: () => void) {
    this.#engine = engine;
    this.#onNews = onNews;
  }

  /** Returns the report for the next poll. It includes the full profile only if the coordinator does not have it. */
  report(): ProfileReport {
    const { profile: _, ...head } = this.#last;
    const nowMs = performance.now();
    const wasSent = this.#sent.digest === head.digest && nowMs - this.#sent.ms < RESEND_AFTER_MS;
    if (!this.#isWanted || wasSent) return head;
    this.#sent = { digest: head.digest, ms: nowMs };
    return this.#last;
  }

  handleReply({ profile: order, peerKey }: Pick<Reply, "profile" | "peerKey">): void {
    this.#isWanted = order !== undefined && order.digest !== this.#last.digest;
    if (!order) return;
    if (!this.#isWanted) this.#sent = { digest: "", ms: -Infinity };
    const isDue =
      order.id !== this.#last.id || peerKey !== this.#key || performance.now() - this.#readMs >= READ_EVERY_MS;
    if (isDue && !this.#isReading) void this.#read(order.id, peerKey, order.digest);
  }

  async #read(id: number, key: string, known: string): Promise<void> {
    const before = this.#last;
    this.#isReading = true;
    try {
      const reading = await this.#engine.readProfile(PROFILE_TIMEOUT_MS);
      const profile = buildProfile(reading, key);
      const digest = createHash("sha256").update(JSON.stringify(profile)).digest("hex").slice(0, 32);
      const { sessions, collations = [] } = reading;
      this.#last = {
        id,
        digest,
        profile,
        ...(sessions !== undefined && { sessions }),
        ...(collations.length > 0 && { collations }),
      };
    } catch (error) {
      const why = redactPasswords(error instanceof Error ? error.message : String(error));
      this.#last = { ...before, id, failure: why.slice(0, MAX_PROFILE.failure) };
    }
    this.#isReading = false;
    this.#key = key;
    this.#readMs = performance.now();
    this.#isWanted = known !== this.#last.digest;
    if (id !== before.id || this.#last.digest !== before.digest) this.#onNews();
  }
}

/**
 * Builds the profile to report. Values that may be secret are replaced with their HMAC under the key that all agents
 * share, so that they can be compared but not guessed. Throws if the coordinator would reject a poll with the result.
 */
export function buildProfile(
  { engine, version, values, chosen, needed, rules }: RawProfile,
  key: string,
): ServerProfile {
  const hash = (...parts: string[]) =>
    createHmac("sha256", key)
      .update(JSON.stringify(["interrex-profile", ...parts]))
      .digest("hex")
      .slice(0, 32);
  const entries = [...values].toSorted(([a], [b]) => (a < b ? -1 : 1));
  const option = (text: string) =>
    PLAIN_OPTION.test(text) ? text : `${text.split("=", 1)[0]}=${HASH_PREFIX}${hash(text)}`;
  const profile = {
    version,
    key: hash(),
    values: Object.fromEntries(
      entries.map(([name, value]) => [name, isHidden(engine, name, value) ? HASH_PREFIX + hash(name, value) : value]),
    ),
    chosen: chosen.filter((name) => values.has(name)).toSorted(),
    needed: needed.toSorted(),
    rules: rules.map((rule) => Object.assign({}, rule, { options: rule.options.map(option) })),
  };
  const [issue] = zServerProfile.safeParse(profile).error?.issues ?? [];
  if (issue) throw new Error(issue.code === "custom" ? issue.message : `${issue.path.join(".")}: ${issue.message}`);
  if (Buffer.byteLength(JSON.stringify(profile)) > MAX_PROFILE.json)
    throw new Error(`it has more than ${MAX_PROFILE.json} bytes`);
  return profile;
}

function isHidden(engine: EngineName, name: string, value: string): boolean {
  const isSetting = !name.includes(":") && name !== "pg_hba.conf";
  return value.length > MAX_PROFILE.value || (value !== "" && isSetting && canHoldSecret(engine, name));
}
