"""The job of the tests. It records its start and its end, and works until the test lets it finish."""

import os
import time


def work(directory, name):
    with open(f"{directory}/began/{name}", "a") as file:
        print(os.environ["VERSION"], os.environ["AGENT_NAME"], os.environ["PHONEHOME"], file=file)
    while not os.path.exists(f"{directory}/finish/{name}"):
        time.sleep(0.2)
    with open(f"{directory}/ended/{name}", "a") as file:
        print(os.environ["AGENT_NAME"], file=file)
