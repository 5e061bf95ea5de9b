"""The job of the tests. It records its start and its end, and works until the test lets it finish."""

import argparse
import os
import time

from version import VERSION  # the setup of a machine writes this module


def parse_order():
    """Reads the arguments of a program that queues jobs."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--queue")
    parser.add_argument("--priority", type=int, help="with RQ, any priority means the queue high")
    parser.add_argument("--delay", type=int, help="in seconds; it may be negative")
    parser.add_argument("--zone", type=float, default=0, help="the hours east of UTC in which Celery writes the time")
    parser.add_argument("--retry", action="store_true", help="run the job again if its machine is lost")
    parser.add_argument("names", nargs="+")
    return parser.parse_args()


def work(directory, name):
    with open(f"{directory}/began/{name}", "a") as file:
        print(VERSION, os.environ["AGENT_NAME"], os.environ["PHONEHOME"], file=file)
    while not os.path.exists(f"{directory}/finish/{name}"):
        time.sleep(0.2)
    with open(f"{directory}/ended/{name}", "a") as file:
        print(os.environ["AGENT_NAME"], file=file)
