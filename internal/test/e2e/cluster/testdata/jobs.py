"""The job for RQ and Dask. "jobs.py rq|dask HOST NAME..." submits one for each name. With Dask, it waits for the results."""

import os
import sys
import time


def work(directory, name):
    """Records its start and its end with the number of its machine, and works until the test lets it finish."""
    def record(event):
        with open(f"{directory}/{event}/{name}", "a") as file:
            print(os.environ["SWACTOR_NODE"], os.environ["MACHINE"], file=file)

    record("began")
    while not os.path.exists(f"{directory}/finish/{name}"):
        time.sleep(0.2)
    record("ended")
    return name


if __name__ == "__main__":
    system, host, *names = sys.argv[1:]
    directory = os.environ["DIR"]
    if system == "rq":
        from redis import Redis
        from rq import Queue

        for name in names:
            Queue(connection=Redis(host)).enqueue("jobs.work", directory, name, job_id=name, job_timeout=-1)
    else:
        from distributed import Client

        with Client(f"{host}:8786", timeout=600) as client:
            assert client.gather([client.submit(work, directory, name) for name in names]) == names
