"""Queues a job in RQ for each argument."""

import os
from datetime import timedelta

from redis import Redis
from rq import Queue, Retry

import job

order = job.parse_order()
queue = Queue("high" if order.priority else order.queue or "default", connection=Redis("127.0.0.1"))
for name in order.names:
    call = ("job.work", os.environ["DIR"], name)
    options = {"job_id": name, "job_timeout": -1, "retry": Retry(max=3) if order.retry else None}
    if order.delay:
        queue.enqueue_in(timedelta(seconds=order.delay), *call, **options)
    else:
        queue.enqueue(*call, **options)
