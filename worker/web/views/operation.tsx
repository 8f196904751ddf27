/** The running operation: what it waits for, and the button that cancels it. */
import type { Status } from "#shared/protocol/api.ts";
import { describeOperation } from "#shared/protocol/running-operation.ts";
import { buildCancelAction, type PageAction } from "../actions.ts";

interface OperationProps {
  status: Status;
  /** Null for a visitor who may not send commands. */
  onAction: ((action: PageAction) => void) | null;
}

export function Operation({ status, onAction }: OperationProps) {
  // An operation that an inactive coordinator has stored may have ended long ago.
  if (status.operation === null || status.coordinator.standing) return null;
  const { sentence, sessions } = describeOperation(status.operation);
  const action = buildCancelAction(status);
  return (
    <section aria-labelledby="operation">
      <h2 id="operation">Under way</h2>
      <div class="card operation">
        <div>
          <p>{sentence}</p>
          {sessions.map((session) => (
            <p key={session} class="soft">
              {session}
            </p>
          ))}
        </div>
        {onAction && action ? (
          <button type="button" onClick={() => onAction(action)}>
            {action.label}
          </button>
        ) : null}
      </div>
    </section>
  );
}
