/** The connector's process. An agent starts it, and it outlives that agent. */
import { raisePriority } from "../os/priority.ts";
import { inheritedSocket, startChild } from "../process/child-side.ts";
import { crash } from "../process/faults.ts";
import { MessageSocket } from "../process/message-socket.ts";
import { AgentLink } from "./process/agent-link.ts";
import { receivePorts } from "./process/ports.ts";
import { ConnectorService } from "./process/service.ts";

raisePriority();
const received = receivePorts();
const agent = new AgentLink();
const log = startChild(agent.send);
const exit = (): never => process.exit(0);
const socket = inheritedSocket().once("close", exit);
agent.attach(new MessageSocket(socket));
agent.onMessage = (start) => {
  if (start.kind !== "start") return;
  socket.off("close", exit);
  const open = async (): Promise<void> => new ConnectorService(start, agent, log).open(received);
  open().catch(crash);
};
