/**
 * The coordinator's signed summary of its own state. Members keep the newest voucher and return it with each poll. They
 * need not understand it: it is the coordinator's memory in a place that a restore of its storage does not reach.
 * Members see only the text, which travels as `mac`. The shell signs it, and checks the signature when it returns.
 */
import type { Policy } from "./datasource.ts";
import type { MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

/** A member that an operator has excluded, and how. */
export interface Exclusion {
  member: MemberName;
  as: "manually-failed" | "manually-shunned";
}

export interface Voucher {
  /** The installation that has signed it; 0 for one that never took over. Each counts versions by itself. */
  installation: number;
  version: number;
  /** The highest epoch, and when it was started; 0 for none. After a restore the time tells reused numbers apart. */
  epoch: Epoch;
  mintedWallMs: number;
  op: number;
  /** The highest timeline number that any reign was given. */
  timeline: number;
  policy: Policy;
  policyVersion: number;
  electorateVersion: number;
  syncVersion: number;
  /**
   * How many replicas must acknowledge a commit, and what happens when fewer are left; null if nothing is promised.
   * `unknown` in a voucher of an earlier version.
   */
  sync: { k: number; onLoss: "block" | "degrade" } | null | "unknown";
  aside: Exclusion[];
  /** The other members whose replication an operator has stopped; absent if there are none. */
  stopped?: MemberName[] | undefined;
  /** When an operator last changed the dataservice; absent without a standby, and if two vouchers disagree. */
  operatedWallMs?: number | undefined;
}

type Text = [
  version: number,
  epoch: number,
  mintedWallMs: number,
  op: number,
  timeline: number,
  policy: Policy,
  policyVersion: number,
  electorateVersion: number,
  syncVersion: number,
  failed: MemberName[],
  shunned: MemberName[],
  /** Missing in vouchers of an earlier version. */
  sync?: [k: number, onLoss: "block" | "degrade"] | null | "unknown",
  installation?: number,
  stopped?: MemberName[],
  operatedWallMs?: number,
];

/** The text that is signed. */
export function voucherText(voucher: Voucher): string {
  const named = (as: Exclusion["as"]): MemberName[] =>
    voucher.aside.filter((entry) => entry.as === as).map((entry) => entry.member);
  const { version, epoch, mintedWallMs, op, timeline, policy } = voucher;
  const { policyVersion, electorateVersion, syncVersion, sync } = voucher;
  const sets = [policyVersion, electorateVersion, syncVersion] as const;
  const words = [named("manually-failed"), named("manually-shunned")] as const;
  const said: Text = [version, epoch, mintedWallMs, op, timeline, policy, ...sets, ...words];
  const promised = sync === "unknown" ? sync : sync && ([sync.k, sync.onLoss] satisfies Text[11]);
  const { installation, stopped, operatedWallMs } = voucher;
  if (operatedWallMs !== undefined) said.push(promised, installation, stopped ?? [], operatedWallMs);
  else if (stopped) said.push(promised, installation, stopped);
  else if (installation > 0) said.push(promised, installation);
  else if (promised !== "unknown") said.push(promised);
  return JSON.stringify(said);
}

/** Parses the text of a voucher. Only for one whose signature was checked: its shape is not. */
export function voucherOfText(text: string): Voucher {
  const [version, epoch, mintedWallMs, op, timeline, policy, ...rest] = JSON.parse(text) as Text;
  const [
    policyVersion,
    electorateVersion,
    syncVersion,
    failed,
    shunned,
    promised = "unknown",
    installation = 0,
    stopped = [],
    operatedWallMs,
  ] = rest;
  const sync = promised === "unknown" ? promised : promised && { k: promised[0], onLoss: promised[1] };
  const aside: Exclusion[] = [
    ...failed.map((member) => ({ member, as: "manually-failed" as const })),
    ...shunned.map((member) => ({ member, as: "manually-shunned" as const })),
  ];
  const numbers = { version, epoch, mintedWallMs, op, timeline, policyVersion, electorateVersion, syncVersion };
  const optional = { ...(stopped.length > 0 && { stopped }), ...(operatedWallMs !== undefined && { operatedWallMs }) };
  return { installation, ...numbers, policy, sync, aside, ...optional };
}

/** The voucher behind its signature, as a member has stored it; null if there is none. */
export function voucherIn(signed: string): Voucher | null {
  try {
    return voucherOfText(signed.slice(signed.indexOf("[")));
  } catch {
    return null;
  }
}
