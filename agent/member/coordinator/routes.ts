/** Gives the shell's routes this host's clocks and peer channel. */
import type { ConnectorReport } from "#shared/domain/messages.ts";
import { type RoutePorts, Routes } from "#shared/core/shell/routes.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import { readClocks } from "../../os/clocks.ts";
import type { PeerPort } from "../peer/port.ts";

interface Host extends Pick<RoutePorts, "onRoutes"> {
  readonly peers: PeerPort | null;
  connectorReport: () => ConnectorReport | null;
}

export function routesOf(host: Host, shell: AgentShell): Routes {
  const ports: RoutePorts = {
    clocks: readClocks,
    hasConnector: () => host.connectorReport() !== null,
    storedWriters: () => host.peers?.writers ?? null,
    askRoute: (member, then) => void Promise.resolve(host.peers?.askRoute(member) ?? null).then(then),
    askReader: (member, question, then) =>
      void Promise.resolve(host.peers?.askReader(member, question) ?? null).then(then),
    onRoutes: (routes, sentBootMs) => host.onRoutes(routes, sentBootMs),
  };
  return new Routes(ports, shell);
}
