"""The application of Celery. As a program, it queues a job for each of its arguments."""

import os
import sys

from celery import Celery

import job

app = Celery("tasks")
work = app.task(job.work)

if __name__ == "__main__":
    for name in sys.argv[1:]:
        work.delay(os.environ["DIR"], name)
