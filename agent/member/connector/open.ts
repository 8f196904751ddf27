/**
 * Sets up everything that the agent does for `[connector]`. This module is loaded only on hosts that have a connector.
 */
import { type AgentConfig, ConfigError } from "../../config/config.ts";
import { moveToScope } from "../service/control-groups.ts";
import type { LookupFunction } from "node:net";
import { terminatesTls } from "./certificate/identity.ts";
import { type CertificateOptions, ConnectorCertificate } from "./certificate/renewal.ts";
import { requestCertificate, type Requester } from "./certificate/request.ts";
import { connectorFiles } from "./files.ts";
import { ConnectorLink, type ConnectorLinkOptions } from "./link.ts";
import { computeBuildId } from "./spawn.ts";

/**
 * How long to wait for a new connector to listen. An older connector keeps serving meanwhile, but only until its route
 * expires, so this is well below a route's lifetime.
 */
const START_TIMEOUT_MS = 3_000;

interface OpenConnectorOptions
  extends
    Pick<CertificateOptions, "mayWait" | "ending">,
    Pick<
      ConnectorLinkOptions,
      "keys" | "pollSoon" | "pollOnTrouble" | "pollWithNews" | "inspectSession" | "serverKeys" | "log"
    > {
  requester: () => Requester;
  lookup: LookupFunction;
}

/**
 * Starts the connector, and the renewal of its certificate. Unless `mayWait` is set, this waits until the connector
 * listens, and throws a ConfigError if a port is taken.
 */
export async function openConnector(
  config: AgentConfig,
  { requester, lookup, ...options }: OpenConnectorOptions,
): Promise<{ connector: ConnectorLink; certificate: ConnectorCertificate | undefined }> {
  const { dataservice, state_directory: stateDirectory, configured } = config;
  const { keys, log, mayWait } = options;
  const certify = (names: string[]) => requestCertificate(requester(), names, lookup);
  const certificate = terminatesTls(config) ? new ConnectorCertificate({ ...options, config, certify }) : undefined;
  const connector = new ConnectorLink({
    ...options,
    dataservice,
    stateDirectory,
    // A new token changes the build id, so that the connector is replaced. That is needed when a dataservice is
    // recreated: it has new tokens and its epochs restart at 1, but the old connector remembers a higher epoch.
    build: computeBuildId({ dataservice, keys, token: configured.token, uid: process.getuid?.() }),
    files: connectorFiles(keys, log, () => ({
      identity: certificate?.identity.pem,
      serverKeys: options.serverKeys.all,
    })),
    onSpawn: (pid) => moveToScope(pid, "connector", log),
  });
  const error = mayWait ? null : (await connector.untilStarted(START_TIMEOUT_MS))?.listenError;
  // The agent keeps running despite the error if an older connector process still has sessions. Those sessions need
  // routes from the agent.
  if (!error || connector.report().active > 0) return { connector, certificate };
  await connector.stop(START_TIMEOUT_MS);
  throw new ConfigError([error]);
}
