/** The backup process: it makes, verifies and restores backups, and watches the archive. It exits with its agent. Spec: PROC-5 */
import type { Logger } from "pino";
import type { ServerConfig } from "../config/config.ts";
import { Refusal } from "../engine/refusal.ts";
import { bootNowMs } from "../os/clocks.ts";
import { type ChildMessage, inheritedSocket, startChild } from "../process/child-side.ts";
import { crash } from "../process/faults.ts";
import { limitMemoryUse } from "../process/memory.ts";
import { MessageSocket } from "../process/message-socket.ts";
import { Backups } from "./backups.ts";
import type { FromBackup, BackupProgress, BackupProcessRequest, ToBackup } from "./messages.ts";
import { handleBackupRequest, type BackupProcessState } from "./requests.ts";
import { watchInReigns, watchTimer } from "./watches.ts";

const STATUS_EVERY_MS = 1_000;
/**
 * How long the member's state, as last sent by the agent, stays valid. Nothing is archived once it is older, because a
 * hung agent cannot report that its server is no longer the primary.
 */
const MEMBER_VALID_MS = 2_500;

// The process kills itself, because a normal exit would wait for threads that hang on the storage. The tools die with
// it.
const socket = inheritedSocket().once("close", () => process.kill(process.pid, "SIGKILL"));
const agent = new MessageSocket<ToBackup, FromBackup | ChildMessage>(socket);
const log = startChild((message) => agent.send(message)) as Logger;
const calls = new Map<number, AbortController>();
let opening: Promise<BackupProcessState>;
let lastMemberMessage: Extract<ToBackup, { kind: "member" }> | undefined;

agent.onMessage = (message) => {
  switch (message.kind) {
    case "start":
      opening = open(message.server, message.host);
      return void opening.catch(crash);
    case "member":
      lastMemberMessage = message;
      return;
    case "call":
      return void handleCall(message.id, message.request);
    case "cancel":
      calls.get(message.id)?.abort(new Refusal("cancelled", "the agent has cancelled it"));
      agent.send({ kind: "cancelling", id: message.id });
  }
};

async function open(server: ServerConfig, host: string): Promise<BackupProcessState> {
  const backups = await Backups.open(server, host, log);
  const archive = watchInReigns(
    () =>
      lastMemberMessage && bootNowMs() - lastMemberMessage.atBootMs < MEMBER_VALID_MS ? lastMemberMessage.member : null,
    (member) => backups.watchArchive({ member, log }),
  );
  let hasTimer: boolean | undefined;
  watchTimer((isOn) => (hasTimer = isOn));
  setInterval(
    () => agent.send({ kind: "status", atBootMs: bootNowMs(), archive: archive.report, hasTimer }),
    STATUS_EVERY_MS,
  );
  limitMemoryUse("backup");
  return { server, backups, archive };
}

async function handleCall(id: number, request: BackupProcessRequest): Promise<void> {
  const cancel = new AbortController();
  calls.set(id, cancel);
  const onProgress = (progress: BackupProgress): void => agent.send({ kind: "progress", id, progress });
  try {
    const findings = await handleBackupRequest(await opening, request, { signal: cancel.signal, onProgress });
    agent.send({ kind: "done", id, findings: findings ?? {} });
  } catch (error) {
    const code = error instanceof Refusal ? error.code : undefined;
    agent.send({ kind: "failed", id, code, detail: error instanceof Error ? error.message : String(error) });
  } finally {
    calls.delete(id);
  }
}
