/** The dialog that asks for confirmation before a command is sent, and then shows its progress. */
import { useEffect, useRef, useState } from "hono/jsx/dom";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { Refused, type Api } from "../api.ts";
import type { Order } from "../orders.ts";

const ASK_EVERY_MS = 200;
const UNANSWERED = "The coordinator did not answer. It may still have run the command: check before you repeat it.";
const OUTDATED = "The dataservice has changed, or its coordinator does not answer. Close this, and look again.";

interface ConfirmationProps {
  order: Order;
  /** Whether the state for which the action was chosen no longer holds. */
  isOutdated: boolean;
  api: Api;
  service: string;
  close: () => void;
}

export function Confirmation({ order, isOutdated, api, service, close }: ConfirmationProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [operation, setOperation] = useState<OperationStatus | null>(null);
  const [trouble, setTrouble] = useState<string | null>(null);
  const [isAsked, setAsked] = useState(false);
  const isOpen = useRef(true);
  useEffect(() => {
    dialog.current?.showModal();
    return () => {
      isOpen.current = false;
    };
  }, []);

  const carryOut = async (): Promise<void> => {
    setAsked(true);
    setTrouble(null);
    try {
      let now = await api.command(service, order.command);
      setOperation(now);
      while (now.state === "running" && isOpen.current) {
        await new Promise((resolve) => setTimeout(resolve, ASK_EVERY_MS));
        // A failed poll is ignored, because the operation continues whether or not the coordinator responds right now.
        now = await api.operation(service, now.op).catch(() => now);
        setOperation(now);
      }
    } catch (error) {
      setTrouble(error instanceof Refused ? error.message : UNANSWERED);
      setAsked(false);
    }
  };

  return (
    <dialog ref={dialog} aria-labelledby="order" onClose={close}>
      <h2 id="order">{operation === null ? `${order.label}?` : order.label}</h2>
      <p>
        <code>{order.words}</code>
      </p>
      {operation === null ? (
        <ul>
          {order.effects.map((effect) => (
            <li key={effect}>{effect}</li>
          ))}
        </ul>
      ) : (
        <Outcome operation={operation} />
      )}
      <p class="trouble" role="alert">
        {trouble ?? (isOutdated && !isAsked ? OUTDATED : null)}
      </p>
      <div class="buttons">
        {operation === null ? (
          <button type="button" class="main" disabled={isAsked || isOutdated} onClick={() => void carryOut()}>
            {order.label}
          </button>
        ) : null}
        {/* This button gets the focus, so that nobody confirms with a key press that was meant for something else. */}
        <button type="button" autofocus onClick={() => dialog.current?.close()}>
          {operation === null && order.op === undefined ? "Cancel" : "Close"}
        </button>
      </div>
    </dialog>
  );
}

function Outcome({ operation: { state, code, op, transcript } }: { operation: OperationStatus }) {
  const failed = code === "cancelled" ? "It was cancelled." : `It failed: ${code}.`;
  const words = { running: "Under way…", succeeded: "Done.", failed };
  return (
    <>
      <p role="status" class={`outcome ${state}`}>
        {words[state]}
      </p>
      <pre tabIndex={0} aria-label={`Transcript of operation ${op}`}>
        {transcript.join("\n")}
      </pre>
    </>
  );
}
