/** The dialog that asks for confirmation before a command is sent, and then shows its progress. */
import { useEffect, useRef, useState } from "hono/jsx/dom";
import { computePauseMs } from "#shared/domain/pauses.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { Refused, type Api } from "../api.ts";
import type { PageAction } from "../actions.ts";

const MIN_POLL_MS = 200;
const MAX_POLL_MS = 10_000;
const UNANSWERED = "The coordinator did not answer. It may still have run the command: check before you repeat it.";
const OUTDATED = "The dataservice has changed, or its coordinator does not answer. Close this, and look again.";

interface ConfirmationProps {
  action: PageAction;
  /** Whether the state for which the action was chosen no longer holds. */
  isOutdated: boolean;
  api: Api;
  service: string;
  close: () => void;
}

export function Confirmation({ action, isOutdated, api, service, close }: ConfirmationProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [operation, setOperation] = useState<OperationStatus | null>(null);
  const [errorText, setErrorText] = useState<string | null>(null);
  const [isSubmitted, setSubmitted] = useState(false);
  const isOpen = useRef(true);
  useEffect(() => {
    dialog.current?.showModal();
    return () => {
      isOpen.current = false;
    };
  }, []);

  const carryOut = async (): Promise<void> => {
    setSubmitted(true);
    setErrorText(null);
    try {
      let current = await api.command(service, action.command);
      setOperation(current);
      const startedMs = performance.now();
      while (current.state === "running" && isOpen.current) {
        const pauseMs = computePauseMs(performance.now() - startedMs, MIN_POLL_MS, MAX_POLL_MS);
        await new Promise((resolve) => setTimeout(resolve, document.hidden ? MIN_POLL_MS : pauseMs));
        if (document.hidden) continue;
        // A failed poll is ignored, because the operation continues whether or not the coordinator responds right now.
        current = await api.operation(service, current.op).catch(() => current);
        setOperation(current);
      }
    } catch (error) {
      setErrorText(error instanceof Refused ? error.message : UNANSWERED);
      setSubmitted(false);
    }
  };

  return (
    <dialog ref={dialog} aria-labelledby="order" onClose={close}>
      <h2 id="order">{operation === null ? `${action.label}?` : action.label}</h2>
      <p>
        <code>{action.commandLine}</code>
      </p>
      {operation === null ? (
        <ul>
          {action.effects.map((effect) => (
            <li key={effect}>{effect}</li>
          ))}
        </ul>
      ) : (
        <Outcome operation={operation} />
      )}
      <p class="trouble" role="alert">
        {errorText ?? (isOutdated && !isSubmitted ? OUTDATED : null)}
      </p>
      <div class="buttons">
        {operation === null ? (
          <button type="button" class="main" disabled={isSubmitted || isOutdated} onClick={() => void carryOut()}>
            {action.label}
          </button>
        ) : null}
        {/* This button gets the focus, so that nobody confirms with a key press that was meant for something else. */}
        <button type="button" autofocus onClick={() => dialog.current?.close()}>
          {operation === null && action.op === undefined ? "Cancel" : "Close"}
        </button>
      </div>
    </dialog>
  );
}

function Outcome({ operation: { state, code, op, transcript } }: { operation: OperationStatus }) {
  const failed = code === "cancelled" ? "It was cancelled." : `It failed: ${code}.`;
  const texts = { running: "Under way…", succeeded: "Done.", failed };
  return (
    <>
      <p role="status" class={`outcome ${state}`}>
        {texts[state]}
      </p>
      <pre tabIndex={0} aria-label={`Transcript of operation ${op}`}>
        {transcript.join("\n")}
      </pre>
    </>
  );
}
