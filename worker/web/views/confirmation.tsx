/** Asks before a command is given, and shows what becomes of it. */
import { useEffect, useRef, useState } from "hono/jsx/dom";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { Refused, type Api } from "../api.ts";
import type { Order } from "../orders.ts";

const ASK_EVERY_MS = 200;
const UNANSWERED = "The coordinator did not answer. It may still have run the command: check before you repeat it.";
const OUTDATED = "The dataservice has changed, or its coordinator does not answer. Close this, and look again.";

interface ConfirmationProps {
  order: Order;
  /** Whether what the order was chosen for no longer holds. */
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
        // The operation continues whether the coordinator answers at this moment or not.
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
        {/* The first to have the keyboard: nobody confirms with a key that was meant for something else. */}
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
