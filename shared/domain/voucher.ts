/**
 * The voucher: the coordinator's signed summary of its own state. Members keep the newest voucher and return it with
 * each poll, so it survives when the coordinator's storage is restored from an older backup. Members need not
 * understand it: they see only the text, which is sent in the field `mac`. The coordinator's shell signs it, and checks
 * the signature when it comes back.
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
  /**
   * The number of the coordinator that signed the voucher; 0 for one that never took over from another. Each
   * coordinator number has its own count of state versions.
   */
  installation: number;
  version: number;
  /**
   * The highest epoch, and when it was created; 0 if there is none. After a restore, the time distinguishes epochs with
   * the same number.
   */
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
   * How many replicas must acknowledge a commit, and what happens when fewer are left. It is null if synchronous
   * durability is not promised, and `unknown` in a voucher of an earlier version.
   */
  sync: { k: number; onLoss: "block" | "degrade"; isDefault?: true } | null | "unknown";
  /** The members that an operator has failed or shunned. */
  aside: Exclusion[];
  /** The members, other than those in `aside`, whose replication an operator has stopped; absent if there are none. */
  stopped?: MemberName[] | undefined;
  /** When an operator last changed the dataservice; absent without a standby, and if two vouchers disagree. */
  operatedWallMs?: number | undefined;
  /** The servers' system identifier, if a major upgrade has changed it. */
  systemId?: string | undefined;
}

type VoucherTuple = [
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
  sync?: [k: number, onLoss: "block" | "degrade", isDefault?: true] | null | "unknown",
  installation?: number,
  stopped?: MemberName[],
  operatedWallMs?: number | null,
  systemId?: string,
];

/** Serializes a voucher to the text that is signed. */
export function serializeVoucher(voucher: Voucher): string {
  const listExcluded = (as: Exclusion["as"]): MemberName[] =>
    voucher.aside.filter((entry) => entry.as === as).map((entry) => entry.member);
  const { version, epoch, mintedWallMs, op, timeline, policy } = voucher;
  const { policyVersion, electorateVersion, syncVersion, sync } = voucher;
  const versions = [policyVersion, electorateVersion, syncVersion] as const;
  const excluded = [listExcluded("manually-failed"), listExcluded("manually-shunned")] as const;
  const fields: VoucherTuple = [version, epoch, mintedWallMs, op, timeline, policy, ...versions, ...excluded];
  const promised: VoucherTuple[11] =
    sync === "unknown" ? sync : sync && (sync.isDefault ? [sync.k, sync.onLoss, true] : [sync.k, sync.onLoss]);
  const { installation, stopped, operatedWallMs, systemId } = voucher;
  if (systemId !== undefined) fields.push(promised, installation, stopped ?? [], operatedWallMs ?? null, systemId);
  else if (operatedWallMs !== undefined) fields.push(promised, installation, stopped ?? [], operatedWallMs);
  else if (stopped) fields.push(promised, installation, stopped);
  else if (installation > 0) fields.push(promised, installation);
  else if (promised !== "unknown") fields.push(promised);
  return JSON.stringify(fields);
}

/** Parses the text of a voucher. It does not validate the shape, so call it only after checking the signature. */
export function parseVoucher(text: string): Voucher {
  const [version, epoch, mintedWallMs, op, timeline, policy, ...rest] = JSON.parse(text) as VoucherTuple;
  const [
    policyVersion,
    electorateVersion,
    syncVersion,
    failed,
    shunned,
    promised = "unknown",
    installation = 0,
    stopped = [],
    operatedWallMs = null,
    systemId,
  ] = rest;
  const sync =
    promised === "unknown"
      ? promised
      : promised && { k: promised[0], onLoss: promised[1], ...(promised[2] && { isDefault: promised[2] }) };
  const aside: Exclusion[] = [
    ...failed.map((member) => ({ member, as: "manually-failed" as const })),
    ...shunned.map((member) => ({ member, as: "manually-shunned" as const })),
  ];
  const numbers = { version, epoch, mintedWallMs, op, timeline, policyVersion, electorateVersion, syncVersion };
  const optional = {
    ...(stopped.length > 0 && { stopped }),
    ...(operatedWallMs !== null && { operatedWallMs }),
    ...(systemId !== undefined && { systemId }),
  };
  return { installation, ...numbers, policy, sync, aside, ...optional };
}

/**
 * Parses a voucher as a member stores it, skipping the signature without checking it. Returns null if there is no
 * voucher.
 */
export function parseStoredVoucher(signed: string): Voucher | null {
  try {
    return parseVoucher(signed.slice(signed.indexOf("[")));
  } catch {
    return null;
  }
}
