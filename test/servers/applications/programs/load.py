"""Places orders with the manual's module, and prints each, until the file `stop` exists."""
import itertools, os, time
from concurrent.futures import ThreadPoolExecutor
from orders import place_order, pool


def work(worker):
    # The loop repeats it, as after a commit without an answer.
    place_order(f"{worker}:0", f"{worker}:0")
    for n in itertools.count():
        if os.path.exists("stop"):
            return
        place_order(f"{worker}:{n}", f"{worker}:{n}")
        os.write(1, f"{worker}:{n}\n".encode())
        time.sleep(int(os.environ["THINK_MS"]) / 1000)


workers = os.environ["WORKERS"].split()
with pool, ThreadPoolExecutor(len(workers)) as threads:
    list(threads.map(work, workers))
