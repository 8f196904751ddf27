/** A host stops its server's service, for a while or because it reboots. Spec: SERVICE-1 */
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";

const LOOK_EVERY_MS = 50;
/** Shorter than on a real host, so that servers are also stopped in the middle of a switch. */
const PATIENCE_MS = { stop: 3_000, start: 5_000 };

export function stopService({ world, random }: FaultPorts, host: Host, forMs: number): void {
  if (!host.isManaged || !host.isOn || host.service !== null) return;
  const service: NonNullable<Host["service"]> = { order: "stop", mayStop: false };
  host.service = service;
  const when = (isSo: () => boolean, leftMs: number, then: () => void): void => {
    if (host.service !== service) return;
    if (isSo() || leftMs <= 0) then();
    else world.after(LOOK_EVERY_MS, () => when(isSo, leftMs - LOOK_EVERY_MS, then));
  };
  const start = (): void => {
    service.order = "start";
    when(
      () => host.server.life !== null,
      PATIENCE_MS.start,
      () => (host.service = null),
    );
  };
  when(
    () => service.mayStop || !world.chaos,
    PATIENCE_MS.stop,
    () => {
      if (host.server.life !== null) host.server.stopInOrder();
      if (random.chance(0.5)) when(() => !world.chaos, forMs, start);
      else
        when(
          () => false,
          random.between(0, 1_000),
          () => (world.chaos ? host.powerOff(forMs) : start()),
        );
    },
  );
}
