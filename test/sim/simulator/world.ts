/**
 * Virtual true time, and the queue of future events. Nothing inside the simulation sees true time: hosts read their own
 * clocks, which are derived from it.
 */

/** A future event, which can be cancelled until it happens. */
export interface Appointment {
  timeMs: number;
  serial: number;
  act: (() => void) | null;
}

export class World {
  nowMs = 0;
  /** While this is true, faults happen. Afterwards everything works, and liveness is checked. */
  chaos = true;
  readonly trace: string[] = [];
  handled = 0;
  #heap: Appointment[] = [];
  #serial = 0;

  /** Calls `act` after `delayMs` of true time. Calls for the same moment keep the order of their requests. */
  after(delayMs: number, act: () => void): Appointment {
    this.#serial += 1;
    const appointment = { timeMs: this.nowMs + Math.max(0, delayMs), serial: this.#serial, act };
    this.#heap.push(appointment);
    this.#rise(this.#heap.length - 1);
    return appointment;
  }

  /** Cancels a future event. Does nothing for one that has happened, or for null. */
  cancel(appointment: Appointment | null): void {
    if (appointment) appointment.act = null;
  }

  /** Runs the events up to `endMs`, or until `isOver` returns true. */
  runUntil(endMs: number, isOver: () => boolean): void {
    while (!isOver()) {
      const first = this.#heap[0];
      if (!first || first.timeMs > endMs) break;
      this.#takeFirst();
      if (!first.act) continue;
      this.nowMs = first.timeMs;
      this.handled += 1;
      first.act();
    }
    if (!isOver()) this.nowMs = endMs;
  }

  /** Adds a line to the trace. Two runs of one seed must write the same lines. */
  note(who: string, what: string): void {
    this.trace.push(`${this.nowMs.toFixed(2)} ${who} ${what}`);
  }

  #rise(from: number): void {
    const heap = this.#heap;
    let index = from;
    while (index > 0) {
      const parent = (index - 1) >> 1;
      if (!isBefore(heap[index] as Appointment, heap[parent] as Appointment)) return;
      this.#swap(index, parent);
      index = parent;
    }
  }

  #takeFirst(): void {
    const heap = this.#heap;
    const last = heap.pop() as Appointment;
    if (heap.length === 0) return;
    heap[0] = last;
    let index = 0;
    for (;;) {
      const left = 2 * index + 1;
      if (left >= heap.length) return;
      const right = left + 1;
      const child =
        right < heap.length && isBefore(heap[right] as Appointment, heap[left] as Appointment) ? right : left;
      if (!isBefore(heap[child] as Appointment, heap[index] as Appointment)) return;
      this.#swap(index, child);
      index = child;
    }
  }

  #swap(a: number, b: number): void {
    const heap = this.#heap;
    [heap[a], heap[b]] = [heap[b] as Appointment, heap[a] as Appointment];
  }
}

function isBefore(a: Appointment, b: Appointment): boolean {
  return a.timeMs < b.timeMs || (a.timeMs === b.timeMs && a.serial < b.serial);
}
