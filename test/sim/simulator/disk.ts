/** A host's disk. Written data survives the process; synced data also survives the kernel. */
import { isLeaseExtension } from "#shared/core/member/lease.ts";
import type { MemberDurable } from "#shared/core/member/state.ts";

export class Disk {
  /** What a process reads. */
  written: MemberDurable;
  /** What is left after the kernel has crashed. */
  synced: MemberDurable;
  /** What is left if the process ends before the last extension of its lease is written. */
  beforeExtension: MemberDurable;

  constructor(first: MemberDurable) {
    this.written = first;
    this.synced = first;
    this.beforeExtension = first;
  }

  write(durable: MemberDurable, fsync: boolean): void {
    this.beforeExtension = !fsync && isLeaseExtension(this.written, durable) ? this.written : durable;
    this.written = durable;
    if (fsync) this.synced = durable;
  }

  loseUnsynced(): void {
    this.written = this.synced;
    this.beforeExtension = this.synced;
  }

  loseExtension(): void {
    this.written = this.beforeExtension;
  }
}
